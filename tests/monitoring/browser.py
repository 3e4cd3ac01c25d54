# SPDX-License-Identifier: Apache-2.0
"""Headless Chromium, and a made-up cluster that is too large for a lab."""
import os
import random
import shutil
from typing import Any

from selenium import webdriver
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.action_chains import ActionChains

from support import FakeHomed, node_entry, wait_for

FLAGS = ["--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
         "--disable-component-update", "--disable-sync", "--disable-dev-shm-usage", "--no-proxy-server",
         "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]


class Browser:
    def __init__(self) -> None:
        options = webdriver.ChromeOptions()
        options.binary_location = shutil.which("chromium")
        for flag in FLAGS + (["--no-sandbox"] if os.geteuid() == 0 else []):
            options.add_argument(flag)
        options.set_capability("goog:loggingPrefs", {"browser": "SEVERE"})
        self.driver = webdriver.Chrome(service=Service(shutil.which("chromedriver")), options=options)

    def __enter__(self) -> "Browser":
        return self

    def __exit__(self, *_: object) -> None:
        self.driver.quit()

    def open(self, url: str, width: int = 1360, height: int = 900, theme: str = "light") -> None:
        self.driver.get("about:blank")
        self.errors()
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride",
                                    {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False})
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia",
                                    {"features": [{"name": "prefers-color-scheme", "value": theme}]})
        self.driver.get(url)

    def evaluate(self, expression: str, *arguments: Any) -> Any:
        return self.driver.execute_script("return " + expression, *arguments)

    def texts(self, selector: str) -> list[str]:
        return self.evaluate("[...document.querySelectorAll(arguments[0])].map((each) => each.textContent)", selector)

    def find(self, selector: str, text: str = "") -> Any:
        """Waits for an enabled element that contains the text."""
        script = ("[...document.querySelectorAll(arguments[0])]"
                  ".find((each) => !each.disabled && each.textContent.includes(arguments[1]))")
        return wait_for(f"{selector} with {text!r}", lambda: self.evaluate(script, selector, text))

    def click(self, selector: str, text: str = "") -> None:
        self.find(selector, text).click()

    def press(self, *keys: str) -> None:
        ActionChains(self.driver).send_keys(*keys).perform()

    def drag(self, source: str, target: str, release: bool = True) -> None:
        chain = ActionChains(self.driver, duration=20).click_and_hold(self.find(source)).move_by_offset(8, 8)
        chain.move_to_element(self.find(target))
        (chain.release() if release else chain).perform()

    def release(self) -> None:
        ActionChains(self.driver).release().perform()

    def errors(self) -> list[str]:
        """Returns the exceptions and violations of the page's policy since the last call."""
        return [entry["message"] for entry in self.driver.get_log("browser") if entry["source"] != "network"]


def large_cluster(count: int) -> FakeHomed:
    """Node 1 has a process at home, 4711, and 199 that are away. Every 97th node is down."""
    chance = random.Random(1)
    nodes = []
    for number in range(1, count + 1):
        load = chance.choice([0, 1, 2, 4, 4, 4, 4, 5, 7]) + chance.random() / 4
        homes = [{"id": chance.randrange(2, count, 40), "guests": 2}] if number % 3 == 0 else []
        nodes.append(node_entry(number, runnable=load, utilisation=min(load / 4, 1), guests=2 * len(homes),
                                guest_homes=homes, free_bytes=chance.randrange(1 << 30, 8 << 30),
                                receive_bytes_per_s=chance.randrange(1 << 20), state="up" if number % 97 else "down",
                                transmit_bytes_per_s=chance.randrange(1 << 20), accepts=number % 61 != 0))
    homed = FakeHomed(nodes)
    for index in range(200):
        place = nodes[chance.randrange(1, min(count, 60)) * (count // min(count, 60))] if index else nodes[0]
        place["guests"] += index > 0
        nodes[0]["away"] += index > 0
        homed.answers["ps"]["processes"].append({
            "pid": 4711 + index, "uid": 0, "node": place["name"], "command": f"./model --seed {index}", "threads": 1,
            "cpu_ms": 1000 * index, "rss_bytes": 50 << 20, "locked": False})
    return homed
