"""Each process that serves requests also runs the subscribers."""

from django.core.wsgi import get_wsgi_application

from sendoff.django import worker

application = get_wsgi_application()
worker.start()
