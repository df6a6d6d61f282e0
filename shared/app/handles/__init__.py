"""The objects that `app.container`, `app.setting` and the like return, and how they find their app."""
