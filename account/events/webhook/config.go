package webhook

import (
	"errors"
	"fmt"
	"time"

	"bsmtpd/mail/smtpclient"
)

// Config holds the settings under the configuration key events.
type Config struct {
	Retention time.Duration `key:"retention" default:"7d" reload:"yes" doc:"Event retention period. At least 2d, because webhook deliveries are retried for 28 hours."`
	MaxEvents int64         `key:"max_per_account" default:"100000" reload:"yes" doc:"Maximum number of events kept per account. The oldest are deleted first, and a client that missed them is informed of the gap."`
	Networks  []string      `key:"networks" default:"" reload:"yes" doc:"Private or cluster-internal networks that webhooks may connect to, such as 10.1.2.0/24. Any customer can point a webhook at them, so list individual hosts."`
	CAFile    string        `key:"ca_file" path:"read" default:"" reload:"yes" doc:"PEM file of CA certificates trusted for webhooks, in addition to the system trust store."`
}

// Valid ranges of the settings.
const (
	minRetention  = 48 * time.Hour
	maxRetention  = 365 * 24 * time.Hour
	minEventLimit = 100
	maxEventLimit = 100_000_000
)

// Check reports all invalid settings. Each message begins with the setting's key.
func (c Config) Check() error {
	var errs []error
	if c.Retention < minRetention || c.Retention > maxRetention {
		errs = append(errs, fmt.Errorf("retention: %s is not allowed; use 2d to 365d", c.Retention))
	}
	if c.MaxEvents < minEventLimit || c.MaxEvents > maxEventLimit {
		errs = append(errs, fmt.Errorf("max_per_account: %d is not allowed; use %d to %d", c.MaxEvents, minEventLimit, maxEventLimit))
	}
	for _, network := range c.Networks {
		if _, err := smtpclient.ParseOwnNetworks([]string{network}); err != nil {
			errs = append(errs, fmt.Errorf("networks: %q is not a network; use a value such as 10.1.2.0/24", network))
		}
	}
	return errors.Join(errs...)
}
