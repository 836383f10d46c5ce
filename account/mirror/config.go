package mirror

import (
	"errors"
	"fmt"
	"time"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// Config is what the provider offers.
type Config struct {
	MaxKeep    time.Duration `key:"max_keep" default:"30d" reload:"yes" doc:"The longest time for which a customer can have copies kept. Who has chosen a longer one before keeps it."`
	MaxBytes   mail.Size     `key:"max_bytes" default:"10GiB" reload:"yes" doc:"Room for the copies of one domain; they do not count for its account's quota. Mail that finds none is taken without a copy, and counted as missed."`
	DayPrice   relay.Money   `key:"day_price" default:"1" reload:"yes" doc:"What a month costs for each day that a domain's copies are kept, in relay.plans.currency. It is counted by the hour, and the first two are free."`
	WorkFactor int           `key:"work_factor" default:"16" reload:"yes" doc:"How dear it is to try a new password (scrypt): 16 takes 64 MiB and some tenths of a second, and each step doubles both. A node tries one at a time."`
}

// Bounds of Config.WorkFactor.
const (
	minWork = 10
	maxWork = 20
)

// Check implements the check of a section.
func (c Config) Check() error {
	var bad []error
	if c.MaxKeep < catalog.Free || c.MaxKeep > catalog.MaxKeep {
		bad = append(bad, fmt.Errorf("max_keep: %s is not allowed; use 2h to 366d", c.MaxKeep))
	}
	if c.MaxBytes < 1<<10 {
		bad = append(bad, fmt.Errorf("max_bytes: %s is not allowed; use 1KiB or more", c.MaxBytes))
	}
	if c.WorkFactor < minWork || c.WorkFactor > maxWork {
		bad = append(bad, fmt.Errorf("work_factor: %d is not allowed; use %d to %d", c.WorkFactor, minWork, maxWork))
	}
	return errors.Join(bad...)
}
