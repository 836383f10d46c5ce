// Package stress tests the built program under extreme conditions: repeated kills under load, a full disk, and a
// lack of file descriptors or memory. An independent ledger records every acknowledged message. In the end, each
// must have arrived byte for byte, and every duplicate must be explained. Everything runs on loopback.
package stress
