package backup

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/host/objstore/s3"
)

// Config is the "backup" section of the configuration.
type Config struct {
	Repo     string        `key:"repo" path:"no" default:"" doc:"The backup repository: the absolute path of an existing directory, s3://BUCKET/PREFIX or https://HOST/BUCKET/PREFIX. If empty, this node makes no scheduled backups, and the backup commands need --repo."`
	Interval time.Duration `key:"interval" default:"24h" reload:"yes" doc:"Interval between scheduled backups. With 0, this node makes backups only on request and after a change of its encryption key."`
	At       string        `key:"at" default:"02:00" reload:"yes" doc:"Time of day in UTC, as HH:MM, from which the intervals are counted. An interval of 7d starts on Sunday."`
	Keep     Retention     `key:"keep" doc:"The retention policy, which is applied after each scheduled backup. A backup is kept if any rule selects it. Days, weeks and months are in UTC, and those without a backup do not count. If all rules are 0, no backup is deleted."`
	S3       s3.Config     `key:"s3" doc:"Access to a repository in S3-compatible object storage."`
}

// Retention is the configuration file's form of wire.BackupRetention.
type Retention struct {
	Last    int `key:"last" default:"3" reload:"yes" doc:"Number of newest backups to keep."`
	Daily   int `key:"daily" default:"7" reload:"yes" doc:"Number of days for which to keep the last backup."`
	Weekly  int `key:"weekly" default:"4" reload:"yes" doc:"Number of weeks for which to keep the last backup."`
	Monthly int `key:"monthly" default:"0" reload:"yes" doc:"Number of months for which to keep the last backup."`
}

// Wire converts r to its API form.
func (r Retention) Wire() wire.BackupRetention { return wire.BackupRetention(r) }

const (
	day = 24 * time.Hour

	minInterval = time.Second
	maxInterval = 366 * day
	timeOfDay   = "15:04"
)

// Check reports all invalid settings, each with its configuration key.
func (c Config) Check() error {
	var errs []error
	if dir := c.Dir(); dir != "" && !filepath.IsAbs(dir) {
		errs = append(errs, fmt.Errorf("repo: %q is neither an absolute path nor an S3 URL; use a value such as /var/backups/bsmtpd or s3://BUCKET/PREFIX", dir))
	} else if err := s3.Check(c.Repo, s3.Config{}); err != nil {
		errs = append(errs, fmt.Errorf("repo: %w", err))
	}
	if joined, ok := c.S3.Check().(interface{ Unwrap() []error }); ok {
		for _, err := range joined.Unwrap() {
			errs = append(errs, fmt.Errorf("s3.%w", err))
		}
	}
	if c.Interval != 0 && (c.Interval < minInterval || c.Interval > maxInterval) {
		errs = append(errs, fmt.Errorf("interval: %s is not allowed; use 1s to 366d, or 0 for no schedule", c.Interval))
	}
	if _, err := time.Parse(timeOfDay, c.At); err != nil {
		errs = append(errs, fmt.Errorf("at: %q is not a time of day; use HH:MM in UTC, such as 02:00", c.At))
	}
	for _, rule := range []struct {
		key string
		n   int
	}{{"last", c.Keep.Last}, {"daily", c.Keep.Daily}, {"weekly", c.Keep.Weekly}, {"monthly", c.Keep.Monthly}} {
		if rule.n < 0 {
			errs = append(errs, fmt.Errorf("keep.%s: %d is not allowed; use 0 or more", rule.key, rule.n))
		}
	}
	return errors.Join(errs...)
}

// Dir returns the repository's directory, or "" if there is no repository or it is in S3.
func (c Config) Dir() string {
	if s3.IsURL(c.Repo) {
		return ""
	}
	return c.Repo
}

// IsScheduled reports whether the node makes backups on a schedule.
func (c Config) IsScheduled() bool { return c.Repo != "" && c.Interval > 0 }

// period is one interval of the schedule. It includes start, but not end.
type period struct{ start, end time.Time }

func (p period) contains(t time.Time) bool { return !t.Before(p.start) && t.Before(p.end) }

// periodAt returns the period that contains t. It depends only on the settings, so all nodes agree on it.
func (c Config) periodAt(t time.Time) period {
	at, _ := time.Parse(timeOfDay, c.At) // validated by Check
	firstSunday := time.Date(1970, time.January, 4, at.Hour(), at.Minute(), 0, 0, time.UTC)
	start := firstSunday.Add(t.Sub(firstSunday).Truncate(c.Interval))
	return period{start, start.Add(c.Interval)}
}
