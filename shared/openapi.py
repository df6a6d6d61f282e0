"""Re-exports names that have moved, so that imports written for earlier releases keep working."""

from .retail.compat import FILE, document, text

__all__ = ["FILE", "document", "text"]

if __name__ == "__main__":
    FILE.write_text(text(), encoding="utf-8")
