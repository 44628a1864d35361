"""Compares what users of a secured cluster may do directly and through Baton.

usage: secured.py prepare KAFKA
       secured.py compare KAFKA BATON PROTOCOL…

LOGIN says how the users authenticate: `password`, `token`, or `certificate` with the files in
CERTIFICATES. The administrator always has a password.
"""

import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial

from confluent_kafka import (
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    NewTopic,
    ResourcePatternType,
    ResourceType,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)

TOPIC, GROUP = ResourceType.TOPIC, ResourceType.GROUP
TRANSACTION = ResourceType.TRANSACTIONAL_ID
READ, WRITE = AclOperation.READ, AclOperation.WRITE
DESCRIBE, DELETE = AclOperation.DESCRIBE, AclOperation.DELETE

RIGHTS = {
    # As in docs/kafka/connect.md.
    "baton": [
        (TOPIC, "*", READ),
        (GROUP, "*", READ),
        (GROUP, "*", DELETE),
        (TRANSACTION, "*", WRITE),
    ],
    "owner": [
        (TOPIC, "orders", READ),
        (TOPIC, "copy", WRITE),
        (GROUP, "*", READ),
        (GROUP, "*", DELETE),
        (TRANSACTION, "*", WRITE),
    ],
    "no-transaction": [(TOPIC, "orders", READ), (TOPIC, "copy", WRITE), (GROUP, "*", READ)],
    "no-topic": [(GROUP, "*", READ), (GROUP, "*", DELETE)],
    "describes-topic": [(TOPIC, "orders", DESCRIBE), (GROUP, "*", READ)],
    "no-group": [(TOPIC, "orders", READ)],
    "describes-group": [(TOPIC, "orders", READ), (GROUP, "*", DESCRIBE)],
}


# Ways to log in with a password. The other users have SCRAM-SHA-256.
MECHANISMS = {"admin": "PLAIN", "no-topic": "PLAIN", "owner": "SCRAM-SHA-512"}

# Only a failure waits this long. On a busy machine, all logins together take more than 30 s.
PATIENCE_S = 120

LOGIN = os.environ.get("LOGIN", "password")
FILES = os.environ.get("CERTIFICATES")


def authentication(user, password):
    if user != "admin" and LOGIN == "certificate":
        return {
            "security.protocol": "SSL",
            "ssl.ca.location": f"{FILES}/ca.pem",
            "ssl.certificate.location": f"{FILES}/{user}.pem",
            "ssl.key.location": f"{FILES}/{user}.key",
        }
    if user != "admin" and LOGIN == "token":
        return {
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "OAUTHBEARER",
            "enable.sasl.oauthbearer.unsecure.jwt": True,
            "sasl.oauthbearer.config": f"principal={user}",
        }
    return {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": MECHANISMS.get(user, "SCRAM-SHA-256"),
        "sasl.username": user,
        "sasl.password": password,
    }


def config(address, user, password="secret", **other):
    return {
        "bootstrap.servers": address,
        **authentication(user, password),
        "log_level": 0,
        **{name.replace("_", "."): value for name, value in other.items()},
    }


@cache
def administrator(address, user, attempt):
    """Stays until the end: librdkafka crashes if its own thread releases the last reference."""
    return AdminClient(config(address, user))


def prepare(kafka):
    """Creates the users with their rights, and topics with records."""
    admin = AdminClient(config(kafka, "admin"))
    passwords = {
        "SCRAM-SHA-256": ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096),
        "SCRAM-SHA-512": ScramCredentialInfo(ScramMechanism.SCRAM_SHA_512, 4096),
    }
    users = [
        UserScramCredentialUpsertion(user, passwords[mechanism], b"secret")
        for user in RIGHTS
        if (mechanism := MECHANISMS.get(user, "SCRAM-SHA-256")) in passwords
    ]
    futures = list(admin.alter_user_scram_credentials(users).values())
    topics = [NewTopic(name, 1, 1) for name in ["orders", "copy", "salaries"]]
    futures += admin.create_topics(topics).values()
    literal, allow = ResourcePatternType.LITERAL, AclPermissionType.ALLOW
    rules = [
        AclBinding(kind, name, literal, f"User:{user}", "*", operation, allow)
        for user, rights in RIGHTS.items()
        for kind, name, operation in rights
    ]
    futures += admin.create_acls(rules).values()
    for future in futures:
        future.result()
    producer = Producer(config(kafka, "admin"))
    for i in range(10):
        producer.produce("orders", str(i))
        producer.produce("salaries", str(i))
    assert producer.flush(30) == 0, "records are not acknowledged"


def outcome(action, *args):
    """The result of an action, or the name of Kafka's error."""
    try:
        return action(*args)
    except KafkaException as e:
        return e.args[0].name()


def administer(action, address, user, *args):
    """Retries with a new client if the coordinator has moved, which librdkafka does not do.

    A new cluster spreads its leaders during the first seconds.
    """
    for attempt in range(5):
        result = outcome(action, administrator(address, user, attempt), *args)
        if "NOT_COORDINATOR" not in str(result):
            break
        time.sleep(1)
    return result


def read(address, group, user, protocol, topic="orders", count=6, password="secret"):
    """Reads and commits some records, and copies them if the group has such a name."""
    errors = []
    settings = {"group_id": group, "group_protocol": protocol, "auto_offset_reset": "earliest"}
    # librdkafka can lose the Metadata request before its join: see docs/kafka/clients.md.
    settings["topic_metadata_refresh_interval_ms"] = 10_000
    settings = config(address, user, password, enable_auto_commit=False, **settings)

    def note(error):
        # librdkafka reports a connection that closes during the login as a failed login, even if
        # it closes the connection itself, and then retries. A refusal has the broker's error.
        if "Local: Broker" not in error.str():
            errors.append(error.name())
        if error.name() == "_AUTHENTICATION" and password == "secret":
            print(f"{address} {group}: {error.str()}", file=sys.stderr)

    consumer = Consumer({**settings, "error_cb": note})
    try:
        consumer.subscribe([topic])
        values, end = [], time.monotonic() + PATIENCE_S
        while len(values) < count:
            message = consumer.poll(0.1)
            if message and message.error():
                return message.error().name()
            if message:
                values.append(message.value())
            if "_AUTHENTICATION" in errors:
                return "_AUTHENTICATION"
            if time.monotonic() > end:
                return f"{len(values)} records"
        if "copy" in group:
            copy(address, user, f"{group}-{user}", consumer, values)
        else:
            consumer.commit(asynchronous=False)
        return values
    finally:
        consumer.close()


def copy(address, user, transaction, consumer, values):
    producer = Producer(config(address, user, transactional_id=transaction))
    producer.init_transactions(PATIENCE_S)
    producer.begin_transaction()
    for value in values:
        producer.produce("copy", value)
    offsets = consumer.position(consumer.assignment())
    producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), PATIENCE_S)
    producer.commit_transaction(PATIENCE_S)


def offsets(admin, group, topics):
    asked = [TopicPartition(t, 0) for t in topics] or None
    result = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group, asked)])
    partitions = result[group].result().topic_partitions
    return [(p.topic, p.offset, p.error and p.error.name()) for p in partitions]


def reset(admin, group):
    asked = [ConsumerGroupTopicPartitions(group, [TopicPartition("orders", 0, 1)])]
    partitions = admin.alter_consumer_group_offsets(asked)[group].result().topic_partitions
    return [p.error and p.error.name() for p in partitions]


def describe(admin, group):
    return admin.describe_consumer_groups([group])[group].result().state.name


def delete(admin, group):
    admin.delete_consumer_groups([group])[group].result()


def try_protocol(address, prefix, protocol):
    """What each user may do in groups of this protocol."""
    group = f"{prefix}-{protocol}"
    reads = {
        "copies": ("copy", "owner"),
        "copies without the right": ("copy-2", "no-transaction"),
        "regular expression": ("all", "owner", "^.*"),
    }
    if LOGIN == "password":
        reads["wrong password"] = ("wrong", "owner", "orders", 1, "wrong")
    for user in ["no-topic", "describes-topic", "no-group", "describes-group"]:
        reads[f"{user} reads"] = (user, user)
    with ThreadPoolExecutor(len(reads)) as executor:
        start = partial(executor.submit, outcome, read, address)
        running = {
            name: start(f"{group}-{suffix}", user, protocol, *rest)
            for name, (suffix, user, *rest) in reads.items()
        }
        results = {
            "reads": outcome(read, address, group, "owner", protocol),
            "continues": outcome(read, address, group, "owner", protocol, "orders", 4),
        }
        results.update((name, future.result()) for name, future in running.items())
    for user in ["no-group", "describes-group", "describes-topic", "no-topic", "owner"]:
        results[f"{user} describes"] = administer(describe, address, user, group)
        results[f"{user} reads offsets"] = [
            administer(offsets, address, user, group, topics) for topics in [[], ["orders"]]
        ]
        results[f"{user} resets"] = administer(reset, address, user, group)
    for user in ["describes-group", "owner"]:
        results[f"{user} deletes"] = administer(delete, address, user, group)
    return results


def compare(kafka, baton, *protocols):
    tried = [
        (address, f"{prefix}-{os.getpid()}", protocol)
        for protocol in protocols
        for address, prefix in [(kafka, "direct"), (baton, "baton")]
    ]
    with ThreadPoolExecutor() as executor:
        results = list(executor.map(lambda t: try_protocol(*t), tried))
    differences = []
    for (*_, protocol), direct, through in zip(tried[::2], results[::2], results[1::2]):
        for action, expected in direct.items():
            print(f"{protocol}, {action}: {expected}")
            if through[action] != expected:
                differences.append(f"{protocol}, {action}: {through[action]} not {expected}")
    if differences:
        sys.exit("Baton differs from Kafka: " + "; ".join(differences))


globals()[sys.argv[1]](*sys.argv[2:])
