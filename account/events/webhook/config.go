package webhook

import (
	"errors"
	"fmt"
	"time"

	"bsmtpd/mail/smtpclient"
)

// Config are the settings under the key events.
type Config struct {
	Life     time.Duration `key:"life" default:"7d" reload:"yes" doc:"An event can be read for this long. At least 2d, for a webhook is tried for 28 hours."`
	Keep     int64         `key:"keep" default:"100000" reload:"yes" doc:"At most so many events of one account are kept; the oldest go first, and whoever has not read them is told so."`
	Networks []string      `key:"networks" default:"" reload:"yes" doc:"Networks such as 10.1.2.0/24 that webhooks may lead to although they are not public, or are the cluster's own. Every customer can have them called: name single machines."`
	CAFile   string        `key:"ca_file" path:"read" default:"" reload:"yes" doc:"File with certificates in PEM that are trusted for webhooks, beside those of the system."`
}

// Bounds of the settings.
const (
	leastLife = 48 * time.Hour
	maxLife   = 365 * 24 * time.Hour
	leastKeep = 100
	maxKeep   = 100_000_000
)

// Check reports every impossible value; each text begins with its key.
func (c Config) Check() error {
	var errs []error
	if c.Life < leastLife || c.Life > maxLife {
		errs = append(errs, fmt.Errorf("life: %s is not allowed; use 2d to 365d", c.Life))
	}
	if c.Keep < leastKeep || c.Keep > maxKeep {
		errs = append(errs, fmt.Errorf("keep: %d is not allowed; use %d to %d", c.Keep, leastKeep, maxKeep))
	}
	for _, text := range c.Networks {
		if _, err := smtpclient.ParseNetworks([]string{text}); err != nil {
			errs = append(errs, fmt.Errorf("networks: %q is no network; write for example 10.1.2.0/24", text))
		}
	}
	return errors.Join(errs...)
}
