package pickup

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/mail"
)

// Config configures local submission. It is the "relay.pickup" section of the configuration.
type Config struct {
	Dir           string   `key:"dir" path:"drop" default:"" doc:"Pickup directory for mail submitted with the sendmail command. It must be accessible to local users, so keep it outside the data directory. The command uses /var/spool/bsmtpd, or $BSMTPD_RELAY_PICKUP_DIR if set. The directory is created if missing. Empty: local submission is disabled."`
	Account       string   `key:"account" default:"" reload:"yes" doc:"Account whose sending limits and DKIM keys apply to all locally submitted outbound mail. Empty: no account, and relay.pickup.outbound_users controls who may send."`
	OutboundUsers []string `key:"outbound_users" default:"root" reload:"yes" doc:"Local users, by name or UID, who may send outbound mail; * means all users. Any local user may send to customers."`
}

// Check reports all invalid settings. Each error starts with the configuration key, relative to "relay".
func (c Config) Check() error {
	var errs []error
	if c.Dir != "" && !filepath.IsAbs(c.Dir) {
		errs = append(errs, fmt.Errorf("pickup.dir: %q is not allowed; use an absolute path, such as /var/spool/bsmtpd", c.Dir))
	}
	if c.Account != "" {
		if _, err := mail.ParseLogin(c.Account); err != nil {
			errs = append(errs, fmt.Errorf("pickup.account: %w", err))
		}
	}
	for _, u := range c.OutboundUsers {
		if u == "" || strings.ContainsAny(u, " \t:/") {
			errs = append(errs, fmt.Errorf("pickup.outbound_users: %q is not a valid user; use a name, a UID or *", u))
		}
	}
	return errors.Join(errs...)
}

// canSendOutbound reports whether a local user may send outbound mail.
func (c *Config) canSendOutbound(uid int, user string) bool {
	return slices.ContainsFunc(c.OutboundUsers, func(allowed string) bool {
		return allowed == "*" || allowed == user && user != "" || allowed == strconv.Itoa(uid)
	})
}
