"""browser.py URL TOKEN: opens the status page in Chromium, and prints as JSON what a person sees there.

TOKEN is empty for a node without tokens.

It looks twice: on a desktop, and on a phone in dark mode. HOLDFAST_PICTURES names a directory for pictures of both."""

import json
import os
import sys

from selenium import webdriver
from selenium.webdriver.support.ui import WebDriverWait

url, token = sys.argv[1:]
options = webdriver.ChromeOptions()
# The browser reaches no other machine. Its sandbox does not work for root.
for flag in ["headless=new", "disable-background-networking", "disable-dev-shm-usage", "no-proxy-server",
             "host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"] + ["no-sandbox"] * (os.getuid() == 0):
    options.add_argument(f"--{flag}")
options.binary_location = "/usr/bin/chromium"
options.set_capability("goog:loggingPrefs", {"browser": "ALL"})

with webdriver.Chrome(options, webdriver.ChromeService("/usr/bin/chromedriver")) as browser:
    find, wait, views = lambda path: browser.find_element("css selector", path), WebDriverWait(browser, 120), []
    browser.get(url)
    before = copied = ""
    if token:
        wait.until(lambda _: find("#token").is_displayed())
        before = find("body").text
        find("#token").send_keys(token + "\n")
    wait.until(lambda _: find("main").is_displayed())
    for name, width, scheme in ("desktop", 1200, "light"), ("phone", 360, "dark"):
        screen = {"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": False}
        browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)
        browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [{"name": "prefers-color-scheme", "value": scheme}]})
        views.append(browser.execute_script("""return {
            text: document.body.innerText, primary: document.querySelector(".primary h3").innerText,
            tags: [...new Set([...document.body.querySelectorAll("*")].map((node) => node.localName))],
            fits: document.documentElement.scrollWidth <= innerWidth,
            isDark: getComputedStyle(document.body).backgroundColor.match(/\\d+/)[0] < 64,
            hasForeignFiles: performance.getEntriesByType("resource").some((file) => !file.name.startsWith(origin))}"""))
        if pictures := os.environ.get("HOLDFAST_PICTURES"):
            screen["height"] = browser.execute_script("return document.documentElement.scrollHeight")
            browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)
            browser.save_screenshot(f"{pictures}/{name}.png")
    browser.execute_cdp_cmd("Browser.grantPermissions", {"permissions": ["clipboardReadWrite", "clipboardSanitizedWrite"]})
    if buttons := browser.find_elements("css selector", "#problems button"):
        browser.execute_script("arguments[0].click()", buttons[-1])
        copied = wait.until(lambda _: browser.execute_script("return navigator.clipboard.readText()"))
    errors = [line["message"] for line in browser.get_log("browser") if "401" not in line["message"]]
    print(json.dumps({"before": before, "views": views, "copied": copied, "errors": errors}))
