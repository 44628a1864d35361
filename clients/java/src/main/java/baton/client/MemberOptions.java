package baton.client;

import baton.client.internal.Json;
import baton.client.internal.Partition;
import baton.client.internal.Threads;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ThreadFactory;

/** Describes a {@link Member}. It needs a group, and keys or topics unless it is a singleton. */
public final class MemberOptions {
  final ConnectionOptions connection;
  final String group;
  final boolean keys;
  final List<String> topics;
  final List<String> pools;
  final String address;
  final String memberId;
  final String instanceId;
  final String rack;
  final String assignor;
  final Integer maxPartitions;
  final int maxFailures;
  final int prepareConcurrency;
  final Duration maxBackoff;
  final Duration rebalanceTimeout;
  final Duration progressTimeout;
  final Duration shutdownTimeout;
  final Duration finishTimeout;
  final ThreadFactory threadFactory;
  private final Duration gracePeriod;

  private MemberOptions(Builder b) {
    connection = b.connection != null ? b.connection : ConnectionOptions.getDefaultInstance();
    group = b.group;
    keys = b.keys;
    topics = b.topics;
    pools = b.pools;
    address = b.address;
    memberId = b.memberId;
    instanceId = b.instanceId;
    rack = b.rack;
    assignor = b.assignor;
    maxPartitions = b.maxPartitions;
    maxFailures = b.maxFailures;
    prepareConcurrency = b.prepareConcurrency;
    maxBackoff = b.maxBackoff;
    rebalanceTimeout = b.rebalanceTimeout;
    progressTimeout = b.progressTimeout;
    shutdownTimeout = b.shutdownTimeout;
    Duration usualFinish = Duration.ofMillis(Math.min(10_000, shutdownTimeout.toMillis() / 5 * 2));
    finishTimeout = b.finishTimeout == null ? usualFinish : b.finishTimeout;
    gracePeriod = b.gracePeriod;
    threadFactory = b.threadFactory;
  }

  /** The default leaves an interrupted handler at least half of its time to clean up. */
  Duration gracePeriod(boolean isWarm) {
    Duration atShutdown = isWarm ? finishTimeout : shutdownTimeout;
    long limit = Math.min(rebalanceTimeout.toMillis(), atShutdown.toMillis());
    return gracePeriod != null ? gracePeriod : Duration.ofMillis(Math.min(10_000, limit / 2));
  }

  /** Returns a builder with the defaults. */
  public static Builder newBuilder() {
    return new Builder();
  }

  /** The fields of a join. */
  Map<String, Object> join(boolean isSingleton, boolean prepares) {
    Checks.require(!isSingleton || topics.isEmpty(), "a singleton cannot have topics");
    Checks.require(pools == null || keys && !isSingleton, "pools need keys, and no singleton");
    List<String> subscribed = new ArrayList<>(topics);
    if (keys || isSingleton) {
      subscribed.add(Partition.KEYS);
    }
    Checks.require(!subscribed.isEmpty(), "call setKeys(true) or setTopics");
    // A node refuses fields that it does not know, so fields with their default are left out.
    return Json.object(
        "subscribed_topics", subscribed,
        "rebalance_timeout_ms", rebalanceTimeout.toMillis(),
        "instance_id", instanceId,
        "rack", rack,
        "assignor", assignor,
        "address", address,
        "max_partitions", maxPartitions,
        "pools", pools,
        "keys", keys || isSingleton ? true : null,
        "singleton", isSingleton ? true : null,
        "prepares", prepares ? true : null);
  }

  /**
   * Builds {@link MemberOptions}. An invalid value throws a {@link BatonException} with the code
   * INVALID_SETTING.
   */
  public static final class Builder {
    private ConnectionOptions connection;
    private String group;
    private boolean keys;
    private List<String> topics = List.of();
    private List<String> pools;
    private String address;
    private String memberId;
    private String instanceId;
    private String rack;
    private String assignor;
    private Integer maxPartitions;
    private int maxFailures = 3;
    private int prepareConcurrency = 4;
    private Duration maxBackoff = Duration.ofSeconds(10);
    private Duration rebalanceTimeout = Duration.ofSeconds(60);
    private Duration progressTimeout;
    private Duration shutdownTimeout = Duration.ofSeconds(25);
    private Duration finishTimeout;
    private Duration gracePeriod;
    private ThreadFactory threadFactory = Threads.HANDLERS;

    private Builder() {}

    /** How to reach Baton. Default: the environment variables. */
    public Builder setConnection(ConnectionOptions value) {
      connection = Objects.requireNonNull(value);
      return this;
    }

    /** Names the processes that share the keys and partitions. Required. */
    public Builder setGroup(String value) {
      group = Checks.name("the group", value);
      return this;
    }

    /** Makes the member work on the named keys of the group. */
    public Builder setKeys(boolean value) {
      keys = value;
      return this;
    }

    /** The pools whose keys this process may get. They need keys. Default: the pool "default". */
    public Builder setPools(String... names) {
      Checks.require(names.length >= 1 && names.length <= 100, "name 1 to 100 pools");
      pools = List.of(names).stream().map(name -> Checks.plainName("a pool", name)).toList();
      return this;
    }

    /** The topics whose partitions the group works on. */
    public Builder setTopics(String... value) {
      topics = Arrays.stream(value).map(Checks::topic).toList();
      return this;
    }

    /** Where this process accepts requests, such as 10.0.3.4:8080. A {@link Router} returns it. */
    public Builder setAddress(String value) {
      address = Checks.optionalName("the address", value);
      return this;
    }

    /** The name of this process in the group. Default: HOST-PID-RANDOM. */
    public Builder setMemberId(String value) {
      memberId = Checks.optionalName("the member id", value);
      return this;
    }

    /** Makes the member static: its partitions wait for one session timeout while it restarts. */
    public Builder setInstanceId(String value) {
      instanceId = Checks.optionalName("the instance id", value);
      return this;
    }

    /** The rack or zone of this process, for standbys and for assignors that use it. */
    public Builder setRack(String value) {
      rack = Checks.optionalName("the rack", value);
      return this;
    }

    /** The assignor that this member votes for. Default: the group's. */
    public Builder setAssignor(String value) {
      assignor = Checks.optionalName("the assignor", value);
      return this;
    }

    /** Limits the keys and partitions of this process. Default: no limit. */
    public Builder setMaxPartitions(int value) {
      maxPartitions = Checks.count("maxPartitions", value);
      return this;
    }

    /** Gives up a partition after this many consecutive failures. Default: 3. */
    public Builder setMaxFailures(int value) {
      maxFailures = Checks.count("maxFailures", value);
      return this;
    }

    /** The longest pause before a failed handler or prepare is called again. Default: 10 s. */
    public Builder setMaxBackoff(Duration value) {
      maxBackoff = Checks.duration("maxBackoff", value);
      return this;
    }

    /**
     * Limits the concurrent calls of {@link WarmHandler#prepare} for incoming partitions. Default:
     * 4.
     */
    public Builder setPrepareConcurrency(int value) {
      prepareConcurrency = Checks.count("prepareConcurrency", value);
      return this;
    }

    /**
     * How long running requests and the handler have to finish when a partition moves. Default:
     * 60 s.
     */
    public Builder setRebalanceTimeout(Duration value) {
      rebalanceTimeout = Checks.duration("rebalanceTimeout", value);
      return this;
    }

    /** Gives up a partition after this long without {@link Guard#progress}. Default: no limit. */
    public Builder setProgressTimeout(Duration value) {
      progressTimeout = Checks.duration("progressTimeout", value);
      return this;
    }

    /** The longest time that the member takes to leave. Default: 25 s. */
    public Builder setShutdownTimeout(Duration value) {
      shutdownTimeout = Checks.duration("shutdownTimeout", value);
      return this;
    }

    /**
     * The part of the shutdown timeout that a member with a {@link WarmHandler} reserves for
     * stopping its handlers. Until then, it waits for its successors to prepare. Default: 40 % of
     * the shutdown timeout, at most 10 s.
     */
    public Builder setFinishTimeout(Duration value) {
      finishTimeout = Checks.duration("finishTimeout", value);
      return this;
    }

    /**
     * How long a handler that calls its guard may finish its step before a move interrupts it.
     * Default: 10 s, but at most half of the rebalance timeout and of the shutdown timeout, or with
     * a {@link WarmHandler}, of the finish timeout.
     */
    public Builder setGracePeriod(Duration value) {
      gracePeriod = Checks.duration("gracePeriod", value);
      return this;
    }

    /**
     * Creates the threads for handlers, prepare and discard. Default: virtual threads, except for
     * prepare. Virtual threads are not time-sliced, so long computations need platform threads.
     */
    public Builder setThreadFactory(ThreadFactory value) {
      threadFactory = Objects.requireNonNull(value);
      return this;
    }

    /** Returns the options. */
    public MemberOptions build() {
      Checks.require(group != null, "call setGroup");
      return new MemberOptions(this);
    }
  }
}
