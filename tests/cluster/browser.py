"""Chromium without a window, for tests of the console.  It can look up no name."""

import io
import json
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from cluster.processes import wait_until
from PIL import Image
from selenium import webdriver
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from support.needs import needs

FLAGS = (
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--disable-dev-shm-usage",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--hide-scrollbars",
)
WIDE = 1180


class Browser:
    def __init__(self, driver: webdriver.Chrome) -> None:
        self.driver = driver
        self.run = driver.execute_script
        self.origin = ""

    def open(self, port: int, view: str = "now") -> float:
        """Load the page again. Returns the seconds until it showed the cluster."""
        self.leave()
        self.origin = f"http://127.0.0.1:{port}/"
        self.driver.get(f"{self.origin}#{view}")
        shown = "return performance.getEntriesByName('shown')[0]?.startTime"
        return float(wait_until(lambda: self.run(shown), "the page shows the cluster")) / 1000

    def leave(self) -> None:
        self.driver.get("about:blank")
        self.errors(), self.requests()

    def text(self, selector: str = "body") -> str:
        """What a person sees there, with single spaces."""
        script = "const it = document.querySelector(arguments[0]);"
        found = self.run(f"{script} return it?.checkVisibility() ? it.innerText : ''", selector)
        return " ".join(found.split())

    def sees(self, words: str, selector: str = "body") -> None:
        try:
            wait_until(lambda: words in self.text(selector), f"{selector} has {words!r}", 30, 0.1)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.text()}\n{self.errors()}") from None

    def rows(self, label: str) -> list[list[str]]:
        """The cells of a table's body."""
        script = """return [...document.querySelectorAll(arguments[0])]
            .map((row) => [...row.cells].map((cell) => cell.textContent.trim()))"""
        return list(self.run(script, f'.scroll[aria-label="{label}"] tbody tr'))

    def go(self, link: str) -> None:
        self.driver.find_element(By.LINK_TEXT, link).send_keys(Keys.ENTER)

    def enter(self, id: str, text: str) -> None:
        """Type into a field, and press Enter."""
        field = self.driver.find_element(By.ID, id)
        wait_until(field.is_displayed, f"{id} is shown")
        field.clear()
        field.send_keys(text, Keys.ENTER)

    def errors(self) -> list[str]:
        """All that the browser's console got since the last call."""
        return [entry["message"] for entry in self.driver.get_log("browser")]

    def requests(self) -> list[str]:
        """The URLs that were asked for since the last call."""
        events = (json.loads(it["message"])["message"] for it in self.driver.get_log("performance"))
        sent = (it for it in events if it["method"] == "Network.requestWillBeSent")
        return [it["params"]["request"]["url"] for it in sent]

    def screen(self, width: int = WIDE, height: int = 800, scheme: str = "light") -> None:
        size: dict[str, Any] = {"width": width, "height": height}
        command = self.driver.execute_cdp_cmd
        command(
            "Emulation.setDeviceMetricsOverride", size | {"deviceScaleFactor": 1, "mobile": False}
        )
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        command("Emulation.setEmulatedMedia", {"features": features})

    def picture(
        self, path: Path, width: int = WIDE, scheme: str = "light", until: str = "html"
    ) -> None:
        """Save the page, down to the end of the element `until`."""
        self.screen(width, 200, scheme)
        end = "return document.querySelector(arguments[0]).getBoundingClientRect().bottom + scrollY"
        self.screen(width, int(self.run(end, until)) + 8, scheme)
        path.parent.mkdir(parents=True, exist_ok=True)
        with Image.open(io.BytesIO(self.driver.get_screenshot_as_png())) as image:
            few = image.convert("RGB").quantize(256, Image.Quantize.MAXCOVERAGE, kmeans=1)
            few.save(path, optimize=True)
        self.screen()


@contextmanager
def chromium(profile: Path) -> Iterator[Browser]:
    needs("chromium", "chromedriver")
    program, server = shutil.which("chromium"), shutil.which("chromedriver")
    options = webdriver.ChromeOptions()
    options.binary_location = program
    as_root = ["--no-sandbox"] if os.geteuid() == 0 else []  # or it does not start
    for flag in (*FLAGS, *as_root, f"--user-data-dir={profile}"):
        options.add_argument(flag)
    options.set_capability("goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"})
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SE_OFFLINE", "true")  # Selenium's manager neither downloads nor reports
        patch.setenv("SE_AVOID_STATS", "true")
        patch.setenv("no_proxy", "localhost,127.0.0.1")
        with webdriver.Chrome(options, webdriver.ChromeService(server)) as driver:
            browser = Browser(driver)
            browser.screen()
            yield browser
