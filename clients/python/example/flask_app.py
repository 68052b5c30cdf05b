"""A worker with Flask-SQLAlchemy. Run `gunicorn 'flask_app:serve()'`, with a SQLAlchemy URL in DATABASE_URL."""

import os
from datetime import timedelta
from typing import Any

from flask import Flask
from flask_sqlalchemy import SQLAlchemy

import sendoff.flask

app = Flask(__name__)
app.config["SQLALCHEMY_DATABASE_URI"] = os.environ["DATABASE_URL"]
db = SQLAlchemy(app)
invoices = db.Table("invoices", db.Column("item", db.Text))
worker = sendoff.flask.Worker(app, db)

with app.app_context():
    db.create_all()
    sendoff.migrate(db.session)
    db.session.commit()


@worker.subscribe("billing", "orders.placed")
def invoice(session: Any, message: sendoff.Message) -> None:
    db.session.execute(invoices.insert(), message.json())


@app.post("/orders/<item>")
def place_order(item: str) -> tuple[str, int]:
    # The customer can still change their mind.
    sendoff.send(db.session, "orders.placed", json={"item": item}, delay=timedelta(minutes=1))
    db.session.commit()
    return "", 201


def serve() -> Flask:
    """Tests and `flask` commands import this module too, and need no worker."""
    worker.start()
    return app
