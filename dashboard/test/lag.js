// Answers in the place of a Kafka cluster. `cargo xtask soak lag` checks the real values.

export const total = (lag, more = {}) => ({
  ...{ lag, unknown_partitions: 0, age_ms: 200, problem: null, stale_lag: null },
  ...more,
});

export const partition = (
  topic,
  partition,
  owner,
  committed_offset,
  end_offset,
  reason = null,
) => ({
  ...{ topic, partition, owner, committed_offset, end_offset, reason },
  lag: reason ? null : end_offset - committed_offset,
});

/** A browser context in which each of these paths returns the current value of `answers[path]`. */
export async function contextWith(browser, answers, options = {}) {
  const context = await browser.newContext(options);
  await context.route(
    (url) => url.pathname in answers,
    (route) => route.fulfill({ json: answers[new URL(route.request().url()).pathname] }),
  );
  return context;
}
