# Adds a single-broker Kafka cluster, with Baton as its group coordinator:
#   docker compose -f compose.yaml -f kafka.yaml up --build
# Kafka clients on this host connect to 127.0.0.1:19092.
x-kafka: &kafka
  BATON_UPSTREAM: "10.76.0.20:9092"
  BATON_KAFKA_ADVERTISE: "1=127.0.0.1:19092,2=127.0.0.1:19192,3=127.0.0.1:19292"

services:
  kafka:
    image: apache/kafka:4.0.0
    networks: {baton: {ipv4_address: 10.76.0.20}}
    environment:
      KAFKA_NODE_ID: "1"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: "PLAINTEXT://:9092,CONTROLLER://:9093"
      KAFKA_ADVERTISED_LISTENERS: "PLAINTEXT://10.76.0.20:9092"
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: "1@localhost:9093"
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: "1"
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: "0"
  # The first port is for groups, the third for broker 1. Clients see the same ports.
  baton-1:
    environment: {<<: *kafka, BATON_KAFKA: "10.76.0.11:19092"}
    ports: ["127.0.0.1:19092-19094:19092-19094"]
  baton-2:
    environment: {<<: *kafka, BATON_KAFKA: "10.76.0.12:19192"}
    ports: ["127.0.0.1:19192-19194:19192-19194"]
  baton-3:
    environment: {<<: *kafka, BATON_KAFKA: "10.76.0.13:19292"}
    ports: ["127.0.0.1:19292-19294:19292-19294"]
