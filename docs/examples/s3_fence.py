import json


def register(db, tenant):
    """Returns the manifest and its ETag."""
    try:
        found = db.get_object(Bucket="accounts", Key=tenant.resource)
    except db.exceptions.NoSuchKey:
        manifest, condition = {"token": 0}, {"IfNoneMatch": "*"}
    else:
        manifest, condition = json.load(found["Body"]), {"IfMatch": found["ETag"]}
    if manifest["token"] > tenant.check():
        raise PermissionError(f"another process owns {tenant}")
    return put(db, tenant, {**manifest, "token": tenant.token}, **condition)


def save(db, tenant, value, manifest, etag):
    tenant.check()
    return put(db, tenant, {**manifest, "total": value}, IfMatch=etag)


def put(db, tenant, manifest, **condition):
    text = json.dumps(manifest)
    done = db.put_object(Bucket="accounts", Key=tenant.resource, Body=text, **condition)
    return manifest, done["ETag"]
