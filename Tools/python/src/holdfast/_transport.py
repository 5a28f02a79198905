"""Sends requests to the replicas of one deployment, and decides what each failure says about the outcome."""

import os
import random
import re
import ssl
import time
import urllib.parse
from collections.abc import Callable, Sequence
from typing import TypeVar

import httpx

from ._errors import Error, Full, OutcomeUnknown, Rejected, StaleEpoch, Unauthorized, Unavailable
from ._process import PerProcess

Value = TypeVar("Value")
Path = str | os.PathLike[str]

# The first attempt is short, so that a frozen replica costs little. Each timeout doubles it for slow links.
FIRST_ATTEMPT_SECONDS = 2.0
FIRST_BACKOFF_SECONDS, BACKOFF_SECONDS_MAX = 0.05, 1.0


def target(path: str, **query: object) -> str:
    """A path with a query string, which repeats lists and omits None."""
    given = {name: value for name, value in query.items() if value is not None}
    return f"{path}?{urllib.parse.urlencode(given, doseq=True)}"


def bearer(token: str) -> str:
    """The Authorization header. A token that was read from a file may have a byte order mark and a line ending."""
    token = token.lstrip("\ufeff").strip()
    if not re.fullmatch("[!-~]+", token):
        raise ValueError("A token must consist of printable ASCII characters without spaces, and must not be empty.")
    return f"Bearer {token}"


def tls_context(authority: Path | None, certificate: Path | None, key: Path | None) -> ssl.SSLContext:
    if key and not certificate:
        raise ValueError("A key needs its certificate.")
    try:
        context = ssl.create_default_context(cafile=authority or None)
        if certificate:
            context.load_cert_chain(certificate, key or None)
    except OSError as error:
        files = ", ".join(f"'{os.fspath(path)}'" for path in (authority, certificate, key) if path)
        raise ValueError(f"Cannot load the PEM files {files}: {error}") from error
    return context


class Transport:
    """Stays with one replica until it fails, and then moves to the next."""

    def __init__(self, urls: Sequence[str], token: str | None, tls: ssl.SSLContext, timeout: float) -> None:
        if not urls or not all(
            re.fullmatch(r"https?://([\w.-]+|\[[\w:.%]+\])(:\d{1,5})?(/[^\s?#]*)?", url) for url in urls
        ):
            raise ValueError("Give one or more URLs such as 'https://r1:7001', without credentials or a query.")
        if not timeout > 0:
            raise ValueError("The timeout must be above 0 seconds.")
        self.urls = [url.rstrip("/") for url in urls]
        self._timeout, self._current = timeout, 0
        headers = {"Content-Type": "application/json"} | ({"Authorization": bearer(token)} if token else {})
        # With a limit on connections, a lease request could have to wait behind slow appends.
        limits = httpx.Limits(max_connections=None, max_keepalive_connections=64)
        self._http = PerProcess(lambda: httpx.Client(headers=headers, verify=tls, limits=limits))

    def close(self) -> None:
        self._http.get().close()

    def request(self, method: str, path: str, decode: Callable[[bytes], Value], body: bytes = b"") -> Value:
        """Retries an idempotent request until it succeeds, is refused, or the timeout expires."""
        deadline = time.monotonic() + self._timeout
        seconds, backoff = FIRST_ATTEMPT_SECONDS, FIRST_BACKOFF_SECONDS
        failures: list[Error] = []
        left, count = self._timeout, len(self.urls)
        while left > 0:
            try:
                return self.attempt(method, path, decode, min(seconds, left, self._timeout / count), body)
            except Error as error:
                failures.append(error)
            if _is_final(failures, count):
                break
            if failures[-1].code == "timeout":
                seconds *= 2
            if len(failures) % count == 0:
                time.sleep(max(0, min(random.uniform(backoff / 2, backoff), deadline - time.monotonic())))
                backoff = min(2 * backoff, BACKOFF_SECONDS_MAX)
            left = deadline - time.monotonic()
        last, reasons = failures[-1], " ".join(dict.fromkeys(map(str, failures[-count:])))
        # A refusal says nothing about an earlier attempt whose response was lost.
        if method == "POST" and any(isinstance(failure, OutcomeUnknown) for failure in failures):
            unknown = OutcomeUnknown(
                f"POST {path} may have taken effect. The last attempts: {reasons}", "outcomeUnknown"
            )
            unknown.retryable = not isinstance(last, Rejected)
            raise unknown from last
        if isinstance(last, (Rejected, Full)):
            raise last
        message = f"{method} {path} changed nothing, and failed for {self._timeout:g} s. The last attempts: {reasons}"
        raise Unavailable(message, last.code, last.status) from last

    def attempt(
        self, method: str, path: str, decode: Callable[[bytes], Value], seconds: float, body: bytes = b""
    ) -> Value:
        """Sends a request once, to the current replica."""
        index = self._current
        url = self.urls[index]
        try:
            response = self._http.get().request(method, url + path, content=body, timeout=seconds)
        except httpx.RequestError as cause:
            error = _network_error(url, cause)
        else:
            try:
                if response.status_code == 200:
                    return decode(response.content)
                error = _node_error(url, response)
            except (ValueError, KeyError, TypeError):
                error = _foreign_error(url, response.status_code)
        # Another thread may have moved on already.
        if self._current == index and not _applies_to_all(error):
            self._current = (index + 1) % len(self.urls)
        raise error


def _applies_to_all(error: Error) -> bool:
    """Whether every replica would respond alike. Each has its own tokens, certificate and proxy."""
    return isinstance(error, (Rejected, Full)) and not isinstance(error, Unauthorized) and error.code != "notANode"


def _is_final(failures: Sequence[Error], replicas: int) -> bool:
    return _applies_to_all(failures[-1]) or sum(isinstance(each, Rejected) for each in failures[-replicas:]) == replicas


def _network_error(url: str, cause: httpx.RequestError) -> Error:
    if "CERTIFICATE_VERIFY_FAILED" in str(cause):
        return Unauthorized(f"{url}: {cause}. Pass the PEM file that signed its certificate as 'authority'.", "tls")
    is_unsent = isinstance(cause, (httpx.ConnectError, httpx.ConnectTimeout))
    code = "timeout" if isinstance(cause, httpx.TimeoutException) else "connection"
    return (Unavailable if is_unsent else OutcomeUnknown)(f"{url}: {str(cause).rstrip('.')}.", code)


def _node_error(url: str, response: httpx.Response) -> Error:
    fields, status = response.json()["error"], response.status_code
    code = fields["code"]
    kind: type[Error]
    if code == "staleEpoch":
        kind = StaleEpoch
    elif status in (401, 403):
        kind = Unauthorized
    elif status == 507:
        kind = Full
    # A replica that is catching up may not have the configuration yet.
    elif status in (408, 429, 503) or code == "notConfigured":
        kind = Unavailable
    else:
        kind = Rejected if status < 500 else OutcomeUnknown
    return kind(f"{url}: {fields['message']}", code, status)


def _foreign_error(url: str, status: int) -> Error:
    """A proxy may have forwarded the request before it failed, so even its 503 leaves the outcome unknown."""
    kind = Unavailable if status in (408, 429) else Rejected if 300 <= status < 500 else OutcomeUnknown
    return kind(f"{url}: the response {status} is not from a node. Check the URL and any proxy.", "notANode", status)
