"""Selects the proxy for a URL from HTTP_PROXY, HTTPS_PROXY, ALL_PROXY and NO_PROXY, in either letter case."""

import base64
import contextlib
import ipaddress
import urllib.request
from urllib.parse import SplitResult, unquote, urlsplit


def proxy_for(url: SplitResult) -> SplitResult | None:
    variables = urllib.request.getproxies()
    address = variables.get(url.scheme) or variables.get("all")
    if not address or any(_excludes(entry, url) for entry in variables.get("no", "").replace(",", " ").split()):
        return None
    with contextlib.suppress(ValueError):
        proxy = urlsplit(address if "://" in address else f"http://{address}")
        if proxy.scheme in ("http", "https") and proxy.hostname and port_of(proxy):
            return proxy
    # The message does not quote the variable, which may contain a password.
    raise ValueError(
        f"The environment's proxy for {url.geturl()} is not an http:// or https:// URL. "
        f"Correct {url.scheme.upper()}_PROXY or ALL_PROXY, or add {url.hostname} to NO_PROXY."
    )


def proxy_headers(proxy: SplitResult) -> dict[str, str]:
    if proxy.username is None:
        return {}
    login = unquote(f"{proxy.username}:{proxy.password or ''}")
    return {"Proxy-Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"}


def port_of(url: SplitResult) -> int:
    return url.port or (443 if url.scheme == "https" else 80)


def _excludes(entry: str, url: SplitResult) -> bool:
    """Whether an entry of NO_PROXY covers the URL. It is '*', an IP address or range, or a domain with its hosts."""
    host = url.hostname or ""
    with contextlib.suppress(ValueError):
        return ipaddress.ip_address(host) in ipaddress.ip_network(entry, strict=False)
    with contextlib.suppress(ValueError):
        pattern = urlsplit(entry if "://" in entry else f"//{entry}")
        domain = (pattern.hostname or "").lstrip("*.")
        is_host = pattern.hostname == "*" or f".{host}".endswith(f".{domain}")
        return is_host and pattern.port in (None, port_of(url)) and pattern.scheme in ("", "all", url.scheme)
    return False
