// Package interop contains black-box tests of the built program. They run "bsmtpd serve" with a configuration file
// between real mail servers and clients from Debian, and subject it to operator commands, kills and malformed
// input. Everything runs on loopback. A test that lacks a prerequisite names it and is skipped.
//
// Some tests call packages directly. They run filter/scanner against real spam and virus scanners, each in its own
// network namespace, and filter/attachment against files written by LibreOffice and archivers.
package interop
