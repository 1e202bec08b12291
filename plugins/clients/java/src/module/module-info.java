/**
 * The Leasehold client: locks with fencing tokens. The module is open, so that an application's
 * tests can mock its classes.
 */
open module leasehold {
  requires java.net.http;
  requires java.sql;

  exports leasehold;
}
