package machine

import (
	"errors"
	"fmt"
	"time"

	"bsmtpd/account/capacity"
	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Settings holds the replicated configuration that all replicas use to apply commands. It is also the command that
// changes it: the leader proposes its own configured values when they differ from the stored ones.
type Settings struct {
	Spool  spool.Settings   `cbor:"1,keyasint"`
	Limits directory.Limits `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Settings) NoResult() {}

// MinProtocol returns the protocol version that the command needs.
func (s Settings) MinProtocol() int {
	if s.Limits.DeletedOffset != 0 {
		return capacity.Version
	}
	return 0
}

// ForProtocol returns s without the settings that need a later protocol version.
func (s Settings) ForProtocol(protocol int) Settings {
	if protocol < capacity.Version {
		s.Limits.DeletedOffset = 0
	}
	return s
}

// DefaultSettings returns the defaults documented in doc/reference/guarantees.md.
func DefaultSettings() Settings {
	return Settings{Spool: spool.DefaultSettings(), Limits: directory.Limits{Quota: 1 << 30, QuotaFiltered: 1 << 30, SessionLifetime: 48 * time.Hour}}
}

// initialSettings returns the settings in effect until the log contains a Settings command. They must never change,
// even if the defaults do, because older builds have applied the same entries with these values.
func initialSettings() Settings {
	return Settings{
		Spool: spool.Settings{
			Retry: 20 * time.Minute, SweepInterval: 4 * time.Hour, LoginWindow: 20 * time.Minute,
			OutboundRetryMin: 5 * time.Minute, OutboundRetryMax: 4 * time.Hour, OutboundLifetime: 5 * 24 * time.Hour,
			StageTTL: time.Hour, TrashRetention: 72 * time.Hour,
		},
		Limits: directory.Limits{Quota: 20 << 20, QuotaFiltered: 1 << 30},
	}
}

// Check returns an error for the settings that are out of range.
func (s Settings) Check() error {
	var errs []error
	for _, d := range []struct {
		name       string
		value, min int64
	}{
		{"retry_interval", int64(s.Spool.Retry), 1},
		{"sweep_interval", int64(s.Spool.SweepInterval), 1},
		{"login_window", int64(s.Spool.LoginWindow), 0},
		{"outbound_retry_min", int64(s.Spool.OutboundRetryMin), 1},
		{"outbound_retry_max", int64(s.Spool.OutboundRetryMax), int64(s.Spool.OutboundRetryMin)},
		{"outbound_queue_lifetime", int64(s.Spool.OutboundLifetime), 1},
		{"incomplete_body_ttl", int64(s.Spool.StageTTL), 1},
		{"trash_retention", int64(s.Spool.TrashRetention), 0},
		{"quota", s.Limits.Quota, 1},
		{"quota_filtered", s.Limits.QuotaFiltered, 1},
		{"outage_notice", int64(s.Limits.OutageDelay), 0},
		{"session_ttl", int64(s.Limits.SessionLifetime), 0},
	} {
		if d.value < d.min {
			errs = append(errs, fmt.Errorf("%s: %d is below %d", d.name, d.value, d.min))
		}
	}
	return errors.Join(errs...)
}

func putSettings(tx *txn, s Settings) error {
	if err := s.Check(); err != nil {
		return mail.Fail(mail.Invalid, err.Error())
	}
	if old := tx.settings.Limits; s.Limits.Quota < old.Quota || s.Limits.QuotaFiltered < old.QuotaFiltered {
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectQuota})
	}
	*tx.settings = s
	return tx.Tx.Set([]byte(settingsKey), kv.Encode(s))
}
