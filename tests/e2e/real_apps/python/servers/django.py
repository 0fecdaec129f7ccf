"""A Django project whose sessions are in a database of its own cloud. Run as a module, it creates that database."""

import hashlib
import time
from collections.abc import Callable

from django.conf import settings
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.middleware.csrf import get_token
from django.urls import path
from django.views.decorators.csrf import csrf_exempt

from records import OPERATION_HEADER, data_dir, record_arrival

type View = Callable[[HttpRequest], HttpResponse]

settings.configure(
    SECRET_KEY="only for tests",
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    INSTALLED_APPS=["django.contrib.sessions"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": data_dir() / "sessions.sqlite3"}},
    FILE_UPLOAD_TEMP_DIR=data_dir(),
    MIDDLEWARE=[
        f"{__name__}.record_arrivals",
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
    ],
)


def record_arrivals(view: View) -> View:
    def middleware(request: HttpRequest) -> HttpResponse:
        record_arrival(request.headers.get(OPERATION_HEADER), f"{request.method} {request.path}")
        return view(request)

    return middleware


def health(_request: HttpRequest) -> HttpResponse:
    return HttpResponse("ok")


def page(request: HttpRequest) -> HttpResponse:
    time.sleep(float(request.GET["seconds"]))
    return HttpResponse("page")


def export(_request: HttpRequest) -> HttpResponse:
    raise RuntimeError("the export did its work, and then failed")


def sign_in(request: HttpRequest) -> HttpResponse:
    if request.method == "POST":
        request.session["name"] = request.POST["name"]
    return HttpResponse(get_token(request))


def account(request: HttpRequest) -> HttpResponse:
    if "name" not in request.session:
        return HttpResponse("not signed in", status=401)
    return HttpResponse(request.session["name"])


@csrf_exempt
def upload(request: HttpRequest) -> HttpResponse:
    return HttpResponse(hashlib.sha256(request.FILES["file"].read()).hexdigest())


urlpatterns = [
    path("healthz", health),
    path("page", page),
    path("export", export),
    path("sign-in", sign_in),
    path("account", account),
    path("upload", upload),
]

if __name__ == "__main__":
    get_wsgi_application()
    call_command("migrate")
else:
    application = get_wsgi_application()
