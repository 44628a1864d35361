/**
 * Runs one handler for each key or partition, in exactly one process at a time.
 *
 * <pre>{@code
 * MemberOptions options = MemberOptions.newBuilder().setGroup("billing").setKeys(true).build();
 * Member.run(options, tenant -> {
 *   while (tenant.sleep(Duration.ofSeconds(1))) {
 *     System.out.println("working on " + tenant.key() + " with token " + tenant.check());
 *   }
 * });
 * }</pre>
 *
 * <p>Start with {@link baton.client.Member}. {@link baton.client.Keys} changes a group's keys,
 * {@link baton.client.Router} finds their owners, and {@link baton.client.PostgresFence} keeps a
 * previous owner from writing.
 */
package baton.client;
