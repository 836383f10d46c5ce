package mirror

import (
	"errors"
	"fmt"
	"time"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// Config holds the provider's limits and price for mirrors.
type Config struct {
	MaxRetention time.Duration `key:"max_retention" default:"30d" reload:"yes" doc:"Maximum retention period that a customer can choose for mirror copies. Existing longer periods are not affected."`
	MaxBytes     mail.Size     `key:"max_bytes" default:"10GiB" reload:"yes" doc:"Storage limit for the copies of one domain, separate from the account's quota. When it is reached, mail is accepted without a copy and counted as missed."`
	PricePerDay  relay.Money   `key:"price_per_day" default:"1" reload:"yes" doc:"Monthly price per domain for each day of retention, in relay.plans.currency. Retention is prorated by the hour, and the first two hours are free."`
	WorkFactor   int           `key:"work_factor" default:"16" reload:"yes" doc:"Work factor (scrypt) for new mirror passwords. 16 uses 64 MiB and a few tenths of a second, and each increment doubles both. A node checks one password at a time."`
}

// Valid range of Config.WorkFactor.
const (
	minWorkFactor = 10
	maxWorkFactor = 20
)

// Check reports all invalid settings.
func (c Config) Check() error {
	var errs []error
	if c.MaxRetention < catalog.FreeRetention || c.MaxRetention > catalog.MaxRetention {
		errs = append(errs, fmt.Errorf("max_retention: %s is not allowed; use 2h to 366d", c.MaxRetention))
	}
	if c.MaxBytes < 1<<10 {
		errs = append(errs, fmt.Errorf("max_bytes: %s is not allowed; use 1KiB or more", c.MaxBytes))
	}
	if c.WorkFactor < minWorkFactor || c.WorkFactor > maxWorkFactor {
		errs = append(errs, fmt.Errorf("work_factor: %d is not allowed; use %d to %d", c.WorkFactor, minWorkFactor, maxWorkFactor))
	}
	return errors.Join(errs...)
}
