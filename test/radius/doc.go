// Package radius tests server/loginevents and deploy/freeradius with real peers from Debian:
// radclient and FreeRADIUS 3, on loopback.
package radius
