"""DATABASE_URL names a PostgreSQL, MySQL or SQLite database, as it does for the relay."""

import os
from urllib.parse import unquote, urlsplit

_url = urlsplit(os.environ["DATABASE_URL"])
_database: dict[str, object]
if _url.scheme == "sqlite":
    # A transaction that starts with a read could not wait for the relay's writes.
    _options = {"transaction_mode": "IMMEDIATE", "timeout": 30}
    _database = {"ENGINE": "django.db.backends.sqlite3", "NAME": _url.path, "OPTIONS": _options}
else:
    _database = {
        "ENGINE": "django.db.backends." + ("mysql" if _url.scheme == "mysql" else "postgresql"),
        "NAME": _url.path[1:],
        "USER": unquote(_url.username or ""),
        "PASSWORD": unquote(_url.password or ""),
        "HOST": _url.hostname,
        "PORT": _url.port,
    }

DATABASES = {"default": _database}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = ["sendoff.django", "shop"]
ROOT_URLCONF = "shop.views"
ALLOWED_HOSTS = ["127.0.0.1", "localhost"]
DEBUG = True
SECRET_KEY = "only an example"
