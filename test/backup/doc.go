// Package backup tests the backups of the built program: schedules, S3, full and unreachable repositories, and file
// ownership. The commands themselves are tested in cmd/bsmtpd/testdata/story.
package backup
