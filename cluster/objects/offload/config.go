package offload

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/host/objstore/s3"
	"bsmtpd/mail"
)

// Config is the "objects" section of the configuration.
type Config struct {
	Bucket string `key:"bucket" default:"" reload:"yes" doc:"Name of an existing S3 bucket for message bodies. If empty, this node uses no object store. Bodies move only after \"bsmtpd objects enable\"."`
	Prefix string `key:"prefix" default:"" reload:"yes" doc:"Prefix of the object names, such as mail/cluster1. It must hold nothing else, and belongs to one cluster."`
	s3.Config

	MoveAfter   time.Duration `key:"move_after" default:"1h" reload:"yes" doc:"Age at which bodies move to the store. They move earlier when the disk of any member fills up. The leader's setting applies."`
	CacheSize   mail.Size     `key:"cache_size" default:"32MiB" reload:"yes" doc:"Memory for this node's cache of bodies that were read from the store. The minimum is 4MiB."`
	PurgeWithin time.Duration `key:"purge_within" default:"30d" reload:"yes" doc:"Time within which deleted mail is removed from the store. A shorter time causes more rewriting. The leader's setting applies."`
	Grace       time.Duration `key:"grace" default:"1h" reload:"yes" doc:"How long an object that is no longer needed is kept, at most an eighth of purge_within. The leader's setting applies."`
}

const (
	minPurgeWithin           = 10 * time.Second
	minCacheSize   mail.Size = 4 << 20
)

// Check reports all invalid settings, each with its configuration key.
func (c Config) Check() error {
	errs := []error{c.Config.Check()}
	switch {
	case c.Bucket == "" && (c.Prefix != "" || c.Config != s3.Config{}):
		errs = append(errs, errors.New("bucket: missing; name the bucket, or remove the other settings of the object store"))
	case c.Bucket == "":
	case strings.ContainsAny(c.Bucket, "/:@?"):
		errs = append(errs, errors.New("bucket: use only the name of the bucket; put the URL of the service in endpoint, and a path in prefix"))
	case s3.Check("s3://"+c.Bucket, s3.Config{}) != nil:
		errs = append(errs, fmt.Errorf("bucket: %q is not a valid name; use 3 to 63 letters, digits, dots and hyphens", c.Bucket))
	default:
		if err := s3.Check(c.url(), s3.Config{}); err != nil {
			errs = append(errs, fmt.Errorf("prefix: %w", err))
		}
	}
	if c.MoveAfter < 0 {
		errs = append(errs, fmt.Errorf("move_after: %s is not allowed; use 0 or more", c.MoveAfter))
	}
	if c.CacheSize < minCacheSize {
		errs = append(errs, fmt.Errorf("cache_size: %s is too small; use at least %s", c.CacheSize, minCacheSize))
	}
	if c.PurgeWithin < minPurgeWithin {
		errs = append(errs, fmt.Errorf("purge_within: %s is too short; use at least %s", c.PurgeWithin, minPurgeWithin))
	}
	if c.Grace < 0 {
		errs = append(errs, fmt.Errorf("grace: %s is not allowed; use 0 or more", c.Grace))
	}
	return errors.Join(errs...)
}

// IsSet reports whether the settings name a store.
func (c Config) IsSet() bool { return c.Bucket != "" }

func (c Config) url() string { return "s3://" + c.Bucket + "/" + c.Prefix }

// The following times divide PurgeWithin. A pack is rewritten after three quarters of it, and the old object is kept
// for at most another eighth. The rest is a margin for outages.

// rewriteAfter returns how long a pack may hold deleted mail.
func (c Config) rewriteAfter() time.Duration { return c.PurgeWithin / 4 * 3 }

// maxGrace returns how long a running backup may delay the deletion of a dead pack.
func (c Config) maxGrace() time.Duration { return c.PurgeWithin / 8 }

// grace returns how long a dead pack is kept.
func (c Config) grace() time.Duration { return min(c.Grace, c.maxGrace()) }

// orphanGrace returns how long an object without a record is kept.
func (c Config) orphanGrace() time.Duration { return min(24*time.Hour, c.maxGrace()) }

var errNotConfigured = mail.Fail(mail.Invalid, "no object store is configured; set objects.bucket, objects.endpoint and the credentials, and reload")

// Open returns the store that cfg names, without contacting it. getenv returns an environment variable, and may be
// nil.
func Open(h host.Host, cfg Config, getenv func(string) string) (objstore.Store, error) {
	if !cfg.IsSet() {
		return nil, errNotConfigured
	}
	return s3.Open(h, cfg.url(), cfg.Config, getenv)
}
