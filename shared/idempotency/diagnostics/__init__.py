"""Reports likely mistakes in an app, and names the lines of its code at which handlers fail."""
