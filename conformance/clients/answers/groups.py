"""Groups in known states, and a valid request of each kind for them."""

import socket
import struct
import time
import uuid
from dataclasses import dataclass

import wire
from wire import Message

TOPIC = "edges"
SUBSCRIPTION = struct.pack(">hih5si", 0, 1, 5, TOPIC.encode(), -1)
ASSIGNMENT = struct.pack(">hii", 0, 0, -1)
# The coordinator is loading, unavailable or elsewhere, or a transaction is just beginning.
RETRIABLE = (14, 15, 16, 51)
NOT_COORDINATOR = 16
GROUP_RESOURCE = 32
SETTING = {"Name": "consumer.session.timeout.ms", "Value": "50000"}
# The heartbeat of each kind of group, and the field of its response that has the assignment.
HEARTBEATS = {
    "consumer": ("ConsumerGroupHeartbeat", "Assignment"),
    "share": ("ShareGroupHeartbeat", "Assignment"),
    "streams": ("StreamsGroupHeartbeat", "ActiveTasks"),
}


@dataclass
class Cluster:
    """Kafka, or Baton in front of it."""

    address: tuple[str, int]
    messages: dict[str, Message]
    topic_id: int = 0

    def call(self, api: str, version: int, body: Message) -> Message:
        with socket.create_connection(self.address, 60) as connection:
            return wire.call(connection, self.messages, api, version, body)


class Group:
    """A group that is `unknown`, `configured`, `empty`, `classic`, `consumer`, `streams` or `share`.

    Those from `empty` to `streams` have an offset. An anonymous client uses a broker as coordinator.
    """

    def __init__(
        self, cluster: Cluster, state: str, name: str | None = None, is_anonymous: bool = False
    ) -> None:
        self.cluster, self.member, self.epoch = cluster, "", -1
        self.name = f"g{uuid.uuid4().hex}" if name is None else name
        self.producer: Message = {}
        # Only the leader accepts the heartbeats with which these groups are set up.
        self.is_anonymous = is_anonymous and state not in ("consumer", "streams")
        self.connection = self._connect()
        if state == "classic":
            joined = self.until_done("JoinGroup", 3)
            self.member, self.epoch = joined["MemberId"], joined["GenerationId"]
            self.until_done("SyncGroup", 3)
        if state == "streams":
            for delay in ("initial.rebalance.delay", "assignment.interval"):
                self._configure({"Name": f"streams.{delay}.ms", "Value": "0"})
        if state in HEARTBEATS:
            self._join(*HEARTBEATS[state])
        if state == "configured":
            self._configure(SETTING)
        if state not in ("unknown", "configured", "share"):
            self.until_done("OffsetCommit", 9)
        if is_anonymous != self.is_anonymous:
            self.is_anonymous = True
            self.connection.close()
            self.connection = self._connect()

    def _connect(self) -> socket.socket:
        version, key = 2 if self.is_anonymous else 3, {"Key": self.name}
        while (found := self.cluster.call("FindCoordinator", version, key))["ErrorCode"]:
            time.sleep(0.1)
        return socket.create_connection((found["Host"], found["Port"]), 60)

    def _join(self, api: str, field: str) -> None:
        self.member, self.epoch = str(uuid.uuid4()), 0
        while True:
            response = self.until_done(api, 1)
            self.epoch = response["MemberEpoch"]
            if response[field] and response[field] != {"TopicPartitions": []}:
                return
            time.sleep(0.05)

    def _configure(self, setting: Message) -> None:
        request = self._about(setting)
        self.call("IncrementalAlterConfigs", 1, request)
        while repr(setting["Value"]) not in repr(self.call("DescribeConfigs", 4, request)):
            time.sleep(0.05)

    def _about(self, setting: Message) -> Message:
        """A request that changes or describes a setting of the group."""
        resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": self.name}
        resource |= {"ConfigurationKeys": [setting["Name"]], "Configs": [setting]}
        return {"Resources": [resource]}

    def listed(self, version: int, request: Message) -> Message:
        """This group in the lists of all brokers, which a client of the same age knows."""
        metadata = self.cluster.call("Metadata", 8 if version < 3 else 12, {"Topics": []})
        addresses = ((broker["Host"], broker["Port"]) for broker in metadata["Brokers"])
        brokers = (Cluster(address, self.cluster.messages) for address in addresses)
        lists = [broker.call("ListGroups", version, request) for broker in brokers]
        groups = [g for one in lists for g in one["Groups"] if g["GroupId"] == self.name]
        return {"ErrorCode": max(one["ErrorCode"] for one in lists), "Groups": groups}

    def begin_transaction(self) -> None:
        """Gives the group a producer whose transaction includes it."""
        own = {"TransactionalId": f"t{uuid.uuid4().hex}", "TransactionTimeoutMs": 60_000}
        self.cluster.call("FindCoordinator", 2, {"Key": own["TransactionalId"], "KeyType": 1})
        for api in ("InitProducerId", "AddOffsetsToTxn"):
            body = own | self.producer | {"GroupId": self.name}
            while (response := self.cluster.call(api, 3, body))["ErrorCode"] in RETRIABLE:
                time.sleep(0.1)
            self.producer |= own | response

    def call(self, api: str, version: int, body: Message) -> Message:
        return wire.call(self.connection, self.cluster.messages, api, version, body)

    def until_done(self, api: str, version: int) -> Message:
        end = time.monotonic() + 120
        while True:
            response = self.call(api, version, self.request(api))
            result = response["Topics"][0]["Partitions"][0] if "Topics" in response else response
            if result["ErrorCode"] not in RETRIABLE or time.monotonic() > end:
                assert result["ErrorCode"] == 0, f"{api} has failed for {self.name}: {response}"
                return response
            time.sleep(0.1)
            if result["ErrorCode"] == NOT_COORDINATOR:
                self.connection.close()
                self.connection = self._connect()

    def request(self, api: str) -> Message:
        """The fields of all versions. Each version takes those that it has."""
        member = {"GroupId": self.name, "MemberId": self.member, "MemberEpoch": self.epoch}
        member |= {"GenerationId": self.epoch, "GenerationIdOrMemberEpoch": self.epoch}
        offset = {"PartitionIndex": 0, "CommittedOffset": 5, "CommittedMetadata": "m"}
        topic = {"Name": TOPIC, "TopicId": self.cluster.topic_id}
        topics = [topic | {"Partitions": [offset], "PartitionIndexes": [0]}]
        reader = member | {"MemberId": self.member or None, "Topics": topics}
        protocol = {"ProtocolType": "consumer", "ProtocolName": "range"}
        timeouts = {"SessionTimeoutMs": 30_000, "RebalanceTimeoutMs": 30_000}
        owned = [topic | {"Partitions": [0]}] if self.epoch > 0 else []
        heartbeat = {"SubscribedTopicNames": [TOPIC], "TopicPartitions": owned}
        heartbeat |= {"MemberId": self.member or "new", "MemberEpoch": max(self.epoch, 0)}
        share_topic = {"TopicName": TOPIC, "Partitions": [0]}
        strategies = [{"Name": "range", "Metadata": SUBSCRIPTION}]
        own: dict[str, Message] = {
            "JoinGroup": protocol | timeouts | {"Protocols": strategies},
            "SyncGroup": protocol | {"Assignments": [member | {"Assignment": ASSIGNMENT}]},
            "LeaveGroup": {"Members": [member]},
            "OffsetCommit": {"Topics": topics},
            "TxnOffsetCommit": self.producer | {"Topics": topics},
            "OffsetFetch": {"Topics": topics, "Groups": [reader]},
            "OffsetDelete": {"Topics": topics},
            "DescribeGroups": {"Groups": [self.name]},
            "DeleteGroups": {"GroupsNames": [self.name]},
            "FindCoordinator": {"Key": self.name, "CoordinatorKeys": [self.name]},
            "ConsumerGroupHeartbeat": timeouts | heartbeat,
            "ShareGroupHeartbeat": heartbeat,
            "StreamsGroupHeartbeat": timeouts | heartbeat | self._streams_heartbeat(),
            "DescribeShareGroupOffsets": {"Groups": [member | {"Topics": [share_topic]}]},
            "AlterShareGroupOffsets": {"Topics": [share_topic | {"Partitions": [offset]}]},
            "DeleteShareGroupOffsets": {"Topics": [share_topic]},
            "ListConfigResources": {"ResourceTypes": [GROUP_RESOURCE]},
        }
        return member | {"GroupIds": [self.name]} | self._about(SETTING) | own.get(api, {})

    def _streams_heartbeat(self) -> Message:
        tasks = [{"SubtopologyId": "0", "Partitions": [0]}] if self.epoch > 0 else []
        offsets = [{"SubtopologyId": "0", "Partition": 0, "Offset": 5}]
        subtopology = {"SubtopologyId": "0", "SourceTopics": [TOPIC]}
        subtopology |= {"CopartitionGroups": [{"SourceTopics": [0]}]}
        return {
            "Topology": None if self.epoch > 0 else {"Subtopologies": [subtopology]},
            "ActiveTasks": tasks,
            "StandbyTasks": [],
            "WarmupTasks": [],
            "ProcessId": "process",
            "UserEndpoint": {"Host": "host", "Port": 1},
            "ClientTags": [{"Key": "key", "Value": "value"}],
            "TaskOffsets": offsets,
            "TaskEndOffsets": offsets,
        }
