TOKEN = {"#t": "token"}


def register(db, tenant):
    db.update_item(
        TableName="accounts",
        Key={"id": {"S": f"fence {tenant.resource}"}},
        UpdateExpression="set #t = :t",
        ConditionExpression="attribute_not_exists(#t) or #t <= :t",
        ExpressionAttributeNames=TOKEN,
        ExpressionAttributeValues={":t": {"N": str(tenant.check())}},
    )


def load(db, tenant):
    key = {"id": {"S": tenant.resource}}
    item = db.get_item(TableName="accounts", Key=key, ConsistentRead=True).get("Item")
    return int(item["total"]["N"]) if item else 0


def save(db, tenant, value):
    fence = {
        "TableName": "accounts",
        "Key": {"id": {"S": f"fence {tenant.resource}"}},
        "ConditionExpression": "#t = :t",
        "ExpressionAttributeNames": TOKEN,
        "ExpressionAttributeValues": {":t": {"N": str(tenant.check())}},
    }
    item = {"id": {"S": tenant.resource}, "total": {"N": str(value)}}
    put = {"TableName": "accounts", "Item": item}
    db.transact_write_items(TransactItems=[{"ConditionCheck": fence}, {"Put": put}])
