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

// Config are the settings, under the key relay.pickup.
type Config struct {
	Dir     string   `key:"dir" path:"drop" default:"" doc:"The folder in which the command sendmail leaves mail, outside of the data directory: users of this machine must reach it. Commands look in /var/spool/bsmtpd, or where $BSMTPD_RELAY_PICKUP_DIR says. It is made if it is not there. Empty: no mail is taken from local programs."`
	Account string   `key:"account" default:"" reload:"yes" doc:"The account that the mail of all local programs to the world belongs to: its limits and signatures are used. Empty: none, and world says who may send."`
	World   []string `key:"world" default:"root" reload:"yes" doc:"Users of this machine, by name or number, whose programs may send to the world; * is everybody. Customers get mail from all of them."`
}

// Check reports every impossible value; each text begins with its key below relay.
func (c Config) Check() error {
	var errs []error
	if c.Dir != "" && !filepath.IsAbs(c.Dir) {
		errs = append(errs, fmt.Errorf("pickup.dir: %q is not allowed; write the whole path, such as /var/spool/bsmtpd", c.Dir))
	}
	if c.Account != "" {
		if _, err := mail.ParseLogin(c.Account); err != nil {
			errs = append(errs, fmt.Errorf("pickup.account: %w", err))
		}
	}
	for _, u := range c.World {
		if u == "" || strings.ContainsAny(u, " \t:/") {
			errs = append(errs, fmt.Errorf("pickup.world: %q is no user; write a name, a number, or *", u))
		}
	}
	return errors.Join(errs...)
}

// sends reports whether a user's programs may send to the world.
func (c *Config) sends(uid int, user string) bool {
	return slices.ContainsFunc(c.World, func(w string) bool { return w == "*" || w == user && user != "" || w == strconv.Itoa(uid) })
}
