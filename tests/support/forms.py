"""Reads the forms and links of a page, and builds the request that a browser would send for a button."""

from dataclasses import dataclass, field
from html.parser import HTMLParser

import aiohttp


@dataclass
class Control:
    tag: str
    attributes: dict[str, str | None]
    text: str = ""

    @property
    def name(self):
        return self.attributes.get("name")

    @property
    def type(self):
        return self.attributes.get("type", self.tag)

    @property
    def value(self):
        """HTML ignores a line break at the start of a text area."""
        return self.text.removeprefix("\n") if self.tag == "textarea" else self.attributes.get("value", "")


@dataclass
class Form:
    attributes: dict[str, str | None]
    controls: list[Control] = field(default_factory=list)

    @property
    def method(self):
        return self.attributes.get("method", "get").upper()

    @property
    def buttons(self):
        return [control for control in self.controls if control.tag == "button"]

    def address_of(self, button):
        return button.attributes.get("formaction") or self.attributes.get("action", "")

    def fields_of(self, button):
        """Return the names that this button can send."""
        return {control.name for control in self.controls if control.tag != "button" or control is button} - {None}

    def request_of(self, button, entered):
        """Return the pairs that the button sends. `entered` has a text for a field, or the values of ticked boxes."""
        visible = {control.name for control in self.controls if control.type not in ("hidden", "button")}
        assert entered.keys() <= visible, f"The form has only the fields {visible}."

        pairs = []
        for control in self.controls:
            if not control.name or (control.tag == "button" and control is not button):
                continue
            if control.type == "checkbox":
                as_shown = [control.value] if "checked" in control.attributes else []
                if control.value in entered.get(control.name, as_shown):
                    pairs.append((control.name, control.value))
            elif control.type in ("hidden", "button"):
                pairs.append((control.name, control.value))
            else:
                pairs.append((control.name, entered.get(control.name, control.value)))
        return pairs

    def body_of(self, pairs):
        """A value in bytes is the content of a chosen file."""
        body = aiohttp.FormData(default_to_multipart=self.attributes.get("enctype") == "multipart/form-data")
        for name, value in pairs:
            body.add_field(name, value, filename="chosen" if isinstance(value, bytes) else None)
        return body


class Page(HTMLParser):
    def __init__(self, text):
        super().__init__()
        self.forms, self.links = [], []
        self._form = self._control = None
        self.feed(text)

    def button(self, words):
        """Return the first button whose text begins with these words, and its form."""
        found = [(form, button) for form in self.forms for button in form.buttons if button.text.startswith(words)]
        assert found, f"The page has no button {words!r}."
        return found[0]

    def handle_starttag(self, tag, attrs):
        attributes = dict(attrs)
        if tag == "a":
            self.links.append(attributes["href"])
        elif tag == "form":
            assert self._form is None, "A browser ignores a form in another form."
            self._form = Form(attributes)
            self.forms.append(self._form)
        elif tag == "option" and "selected" in attributes:
            self._control.attributes["value"] = attributes["value"]
        elif tag in ("input", "textarea", "select", "button"):
            control = Control(tag, attributes)
            self._owner_of(attributes).controls.append(control)
            self._control = None if tag == "input" else control

    def handle_endtag(self, tag):
        if tag == "form":
            self._form = None
        elif self._control and tag == self._control.tag:
            self._control = None

    def handle_data(self, data):
        if self._control:
            self._control.text += data

    def _owner_of(self, attributes):
        if "form" not in attributes:
            assert self._form, f"No form sends the control {attributes}."
            return self._form
        [form] = [form for form in self.forms if form.attributes.get("id") == attributes["form"]]
        return form
