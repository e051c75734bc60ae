"""The console with values of several megabytes. No page may hold much of their text at once."""

import random

from harness import wait_for
from monitoring.test_console import ConsoleCase
from selenium.webdriver.common.by import By

#: About 5 MB, of which many parts would end within a character.
TEXT = ("start " + "\u20ac\u20ac\u20ac " * 500_000 + "end").encode()
PAGE_CHARACTERS_MAX = 300_000


class LargeValues(ConsoleCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        (cls.first,) = cls.cluster(1)
        cls.downloads = cls.folder / "downloads"
        behavior = {"behavior": "allow", "downloadPath": str(cls.downloads)}
        cls.browser.execute_cdp_cmd("Browser.setDownloadBehavior", behavior)

    def assert_page_is_small(self):
        script = """return [...document.querySelectorAll("main, textarea")]
            .reduce((sum, it) => sum + (it.value ?? it.textContent).length, 0)"""
        self.assertLess(self.browser.execute_script(script), PAGE_CHARACTERS_MAX)

    def download(self, selector, name):
        self.find(selector).click()
        file = self.downloads / name
        wait_for(f"the file {name}", lambda: file.exists() and file.stat().st_size)
        return file.read_bytes()

    def press(self, text):
        self.browser.find_element(By.XPATH, f"//button[.='{text}']").click()

    def test_a_list_of_keys_reads_only_a_few_large_values(self):
        client = self.redis(db=1)
        for number in range(6):
            client.set(f"large:{number}", TEXT)
        self.open("keys?bucket=db1")
        self.see("#keys a", "large")
        self.shoot("large-list")
        self.assertEqual(sorted(self.texts("#keys a")), [f"large:{it}" for it in range(6)])
        previews = self.texts("#keys .preview")
        self.assertEqual(set(previews), {TEXT.decode()[:120] + "\u2026"})
        self.assertLess(len(previews), 6)

    def test_a_string_is_read_in_parts_downloaded_and_replaced_by_a_file(self):
        client = self.redis()
        client.set("book:1", TEXT, ex=3600)
        self.open_key("book:1")
        self.see(".parts", "Part 1 of 77")
        self.assert_page_is_small()
        (first,) = self.texts("pre")
        self.press("Next")
        (second,) = self.texts("pre")
        self.assertTrue(TEXT.startswith((first + second).encode()))
        self.press("Last")
        self.assertTrue(self.texts("pre")[0].endswith("\u20ac end"))
        self.assertTrue(self.download(".download", "book_1") == TEXT)

        self.find("#edit").click()
        self.see("dialog", "4.8 MiB is too much for a text box")
        self.assert_page_is_small()
        self.assertFalse(self.find("#confirm").is_enabled())
        self.shoot("large-edit")
        binary, file = random.Random(1).randbytes(3_000_000), self.folder / "upload"
        file.write_bytes(binary)
        self.find("dialog [type=file]").send_keys(str(file))
        self.see("dialog", "2.9 MiB is too much")
        self.find("#confirm").click()
        self.see(".notice", "saved")
        self.assert_page_is_small()
        self.assertTrue(client.get("book:1") == binary)
        self.assertGreater(client.ttl("book:1"), 0)

    def test_a_large_field_is_downloaded_and_replaced_by_pasted_text(self):
        client = self.redis()
        client.hset("hash", "field", TEXT)
        self.open_key("hash")
        self.assertTrue(self.download("#elements .download", "element") == TEXT)
        self.find("#elements button").click()
        self.assert_page_is_small()
        self.press("Clear")
        script = """
            const clipboardData = new DataTransfer();
            clipboardData.setData("text/plain", "x".repeat(1e6));
            arguments[0].dispatchEvent(new ClipboardEvent("paste", { clipboardData }));"""
        self.browser.execute_script(script, self.find("dialog textarea"))
        self.assert_page_is_small()
        self.find("#confirm").click()
        self.see(".notice", "saved")
        self.assertTrue(client.hget("hash", "field") == b"x" * 1_000_000)
