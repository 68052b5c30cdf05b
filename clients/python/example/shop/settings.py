"""DATABASE_URL names a PostgreSQL, MySQL or SQLite database."""

import os
from urllib.parse import unquote, urlsplit

_url = urlsplit(os.environ["DATABASE_URL"])
_database: dict[str, object]
if _url.scheme == "sqlite":
    # Barriers need a file, and the default for tests is in memory.
    _database = {"ENGINE": "django.db.backends.sqlite3", "NAME": _url.path, "TEST": {"NAME": f"{_url.path}.test"}}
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
WSGI_APPLICATION = "shop.wsgi.application"
ALLOWED_HOSTS = ["127.0.0.1", "localhost"]
USE_TZ = True
DEBUG = True
SECRET_KEY = "only an example"
