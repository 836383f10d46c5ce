// Package corruption tests the built program on damaged data directories. The fixture is a data directory that was
// filled with mail before the server was killed, and each damageCase damages a copy of it. The server may start
// with all acknowledged mail, or report the damage and, if necessary, refuse to start. It must never start with
// mail silently missing, and "bsmtpd spool verify" must predict the outcome.
package corruption
