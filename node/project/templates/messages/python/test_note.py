import unittest

from note import note


class NoteTest(unittest.TestCase):
    def test_formats_subject_and_body(self):
        self.assertEqual(note("notes.tea", b" is ready\n"), "tea: is ready")
        with self.assertRaisesRegex(ValueError, "notes.tea: expected text"):
            note("notes.tea", b"\xff")
