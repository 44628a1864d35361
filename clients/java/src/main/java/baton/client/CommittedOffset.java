package baton.client;

/**
 * An offset, and the metadata of the same commit.
 *
 * @param offset the handler's position
 * @param metadata empty if the commit had none
 */
public record CommittedOffset(long offset, String metadata) {}
