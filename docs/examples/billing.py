from contextlib import closing

from django.db import connection, transaction
from django.db.models import F
from shop.models import Account

from baton_client.postgres import fence, register


def bill(tenant):
    with closing(connection):
        register(connection, tenant)
    while tenant.wait(1):
        with closing(connection), transaction.atomic():
            fence(connection, tenant)
            Account.objects.filter(name=tenant.key).update(invoices=F("invoices") + 1)
