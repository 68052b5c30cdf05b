"""The least that `django-admin migrate` needs."""

import os

import pymysql

pymysql.install_as_MySQLdb()

INSTALLED_APPS = ["shop"]
DATABASES = {
    "default": {
        "ENGINE": f"django.db.backends.{os.environ['DB_ENGINE']}",
        **{key: os.environ[f"DB_{key}"] for key in ("NAME", "HOST", "PORT", "USER", "PASSWORD")},
    }
}
