// Package imports tests the limits of the built program's importers: that oversized input is refused in little
// memory, and that a dry run reports what the real run does.
package imports
