package baton.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

class AdmissionTest {
  private final Guard guard = FakeGuard.ofKey("billing", "acme", 7).guard();
  private final Admission admission = guard.admission;

  private AdmittedRequest<String> admit() {
    return new AdmittedRequest<>(guard, String.class);
  }

  @BeforeEach
  void publish() {
    admission.expectState();
    guard.publish("first");
  }

  @Test
  void onlyLaterRequestsGetANewState() {
    var earlier = admit();
    guard.publish("second");
    assertEquals("first", earlier.state());
    assertEquals("second", admit().state());
  }

  @Test
  void closingARequestTwiceDoesNotEndAnother() {
    var first = admit();
    var second = admit();
    var idle = admission.whenIdle();
    first.close();
    first.close();
    assertFalse(idle.isDone());
    second.close();
    assertTrue(idle.isDone());
  }

  @Test
  void aWrongTypeLeavesNoRequestRunning() {
    var error = assertThrows(BatonException.class, () -> new AdmittedRequest<>(guard, Long.class));
    assertEquals("INVALID_SETTING", error.code());
    assertFalse(admission.hasRequests());
  }

  @Test
  void publishHasNoEffectAfterAFailureOrDuringARelease() {
    admission.withdrawState();
    guard.publish("late");
    assertThrows(NotOwnerException.class, this::admit);
    admission.close();
    publish();
    assertThrows(NotOwnerException.class, this::admit);
  }
}
