from django.db import migrations


class Migration(migrations.Migration):
    dependencies = (("sendoff", "0001_postgres_11_mysql_8_sqlite_8"),)
