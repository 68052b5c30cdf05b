from django.db import migrations


class Migration(migrations.Migration):
    dependencies = (("sendoff", "0004_postgres_14_mysql_10_sqlite_10"),)
