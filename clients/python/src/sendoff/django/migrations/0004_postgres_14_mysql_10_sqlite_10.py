from django.db import migrations


class Migration(migrations.Migration):
    dependencies = (("sendoff", "0003_postgres_13_mysql_9_sqlite_9"),)
