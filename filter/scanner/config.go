package scanner

import (
	"errors"
	"fmt"
	"net"
	"path"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Config holds the settings of all spam and virus scanners.
type Config struct {
	Rspamd  RspamdConfig   `key:"rspamd" doc:"Rspamd spam scoring, combined with the built-in classifier. Rspamd's greylisting is ignored, because bsmtpd does its own."`
	Clamd   ClamdConfig    `key:"clamd" doc:"Virus scanning with clamd (ClamAV)."`
	Milters []MilterConfig `key:"milters" reload:"yes" doc:"Milters, in the order they are called. They are called after the entire message has been received."`
}

// RspamdConfig holds the settings for Rspamd.
type RspamdConfig struct {
	Address           string        `key:"address" default:"" reload:"yes" doc:"HOST:PORT of Rspamd's normal worker, such as 127.0.0.1:11333, or its socket path. Empty: disabled."`
	Timeout           time.Duration `key:"timeout" default:"30s" reload:"yes" doc:"Scan timeout per message. Rspamd stops its own checks after 8 seconds (task_timeout)."`
	MaxMessage        mail.Size     `key:"max_message" default:"20MB" reload:"yes" doc:"Maximum size of a message to scan. Rspamd accepts at most 50 MiB, and can take 30 seconds to scan that much text."`
	UnavailableAction string        `key:"unavailable_action" default:"pass" reload:"yes" doc:"Action while Rspamd is unavailable. pass: continue, with the message marked as unscanned. defer: reply 451 4.7.1, so that the sender retries."`
	OversizeAction    string        `key:"oversize_action" default:"pass" reload:"yes" doc:"Action for a message that is too large to scan, or whose scan failed three times while others succeeded. pass: continue, with the message marked as unscanned. quarantine: quarantine inbound mail and send outbound mail. strict: quarantine inbound mail and reject outbound mail with 552 5.3.4."`
	Connections       int           `key:"connections" default:"20" reload:"yes" doc:"Maximum concurrent scans."`
	MaxWaiting        int           `key:"max_waiting" default:"200" reload:"yes" doc:"Maximum messages waiting for a scan. Beyond this, unavailable_action applies."`
}

// ClamdConfig holds the settings for clamd.
type ClamdConfig struct {
	Address           string        `key:"address" default:"" reload:"yes" doc:"HOST:PORT of clamd, or its socket path, such as /run/clamav/clamd.ctl. Empty: disabled."`
	Timeout           time.Duration `key:"timeout" default:"60s" reload:"yes" doc:"Scan timeout per message. clamd may be unresponsive while it reloads signatures."`
	MaxMessage        mail.Size     `key:"max_message" default:"25MiB" reload:"yes" doc:"Maximum size of a message to scan. The default matches Debian's clamd configuration. To raise it, also raise StreamMaxLength, MaxFileSize and MaxScanSize in clamd.conf and set AlertExceedsMax yes. Without that option, clamd reports unscanned content as clean."`
	UnavailableAction string        `key:"unavailable_action" default:"defer" reload:"yes" doc:"Action while clamd is unavailable, for example during startup. defer: reply 451 4.7.1, so that the sender retries. pass: continue, with the message marked as unscanned."`
	OversizeAction    string        `key:"oversize_action" default:"quarantine" reload:"yes" doc:"Action for a message that is too large to scan, or whose scan failed three times while others succeeded. pass: continue, with the message marked as unscanned. quarantine: quarantine inbound mail and send outbound mail. strict: quarantine inbound mail and reject outbound mail with 552 5.3.4."`
	Connections       int           `key:"connections" default:"10" reload:"yes" doc:"Maximum concurrent scans. Do not exceed MaxThreads in clamd.conf."`
	MaxWaiting        int           `key:"max_waiting" default:"200" reload:"yes" doc:"Maximum messages waiting for a scan. Beyond this, unavailable_action applies."`
}

// MilterConfig holds the settings for one milter.
type MilterConfig struct {
	Name              string        `key:"name" default:"" reload:"yes" doc:"Name of the milter in logs, metrics and the history: lowercase letters, digits and hyphens."`
	Address           string        `key:"address" default:"" reload:"yes" doc:"HOST:PORT of the milter, or its socket path."`
	Timeout           time.Duration `key:"timeout" default:"30s" reload:"yes" doc:"Timeout per message, for all milter steps combined."`
	MaxMessage        mail.Size     `key:"max_message" default:"50MB" reload:"yes" doc:"Maximum size of a message to scan."`
	UnavailableAction string        `key:"unavailable_action" default:"defer" reload:"yes" doc:"Action while the milter is unavailable. defer: reply 451 4.7.1, so that the sender retries. pass: continue, with the message marked as unscanned."`
	OversizeAction    string        `key:"oversize_action" default:"quarantine" reload:"yes" doc:"Action for a message that is too large to scan, or whose scan failed three times while others succeeded. pass: continue, with the message marked as unscanned. quarantine: quarantine inbound mail and send outbound mail. strict: quarantine inbound mail and reject outbound mail with 552 5.3.4."`
	Connections       int           `key:"connections" default:"20" reload:"yes" doc:"Maximum concurrent scans. Each uses its own connection."`
	MaxWaiting        int           `key:"max_waiting" default:"200" reload:"yes" doc:"Maximum messages waiting for a scan. Beyond this, unavailable_action applies."`
}

// Values of unavailable_action and oversize_action.
const (
	policyPass       = "pass"
	policyDefer      = "defer"
	policyQuarantine = "quarantine"
	policyStrict     = "strict"
)

// Upper limits of the settings.
const (
	maxMilters        = 20
	maxTimeout        = 10 * time.Minute
	maxConnections    = 1000
	maxWaiting        = 100_000
	maxScannerNameLen = 32
)

func (c MilterConfig) settings() settings {
	return settings{c.Address, c.Timeout, c.MaxMessage, c.UnavailableAction, c.OversizeAction, c.Connections, c.MaxWaiting}
}

// Check validates the settings of the enabled scanners. Each error message starts with the key of the setting.
func (c Config) Check() error {
	errs := []error{settings(c.Rspamd).check("rspamd."), settings(c.Clamd).check("clamd.")}
	if len(c.Milters) > maxMilters {
		errs = append(errs, fmt.Errorf("milters: too many milters (%d); use at most %d", len(c.Milters), maxMilters))
	}
	seen := map[string]bool{rspamdName: true, clamdName: true}
	for i, m := range c.Milters {
		prefix := fmt.Sprintf("milters[%d].", i)
		errorf := func(key, format string, args ...any) {
			errs = append(errs, fmt.Errorf(prefix+key+": "+format, args...))
		}
		switch {
		case !isScannerName(m.Name):
			errorf("name", "%q is not allowed; use 1 to %d lowercase letters, digits and hyphens", m.Name, maxScannerNameLen)
		case seen[m.Name]:
			errorf("name", "%q is already used by another scanner; choose another name", m.Name)
		}
		seen[m.Name] = true
		if m.Address == "" {
			errorf("address", "must not be empty; use HOST:PORT or a socket path")
		}
		errs = append(errs, m.settings().check(prefix))
	}
	return errors.Join(errs...)
}

func isScannerName(s string) bool {
	return s != "" && len(s) <= maxScannerNameLen && strings.Trim(s, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}

func (s settings) check(prefix string) error {
	if s.Address == "" {
		return nil
	}
	var errs []error
	errorf := func(key, format string, args ...any) {
		errs = append(errs, fmt.Errorf(prefix+key+": "+format, args...))
	}
	checkRange := func(key string, n, lo, hi int) {
		if n < lo || n > hi {
			errorf(key, "%d is not allowed; use %d to %d", n, lo, hi)
		}
	}
	checkEnum := func(key, value string, allowed ...string) {
		if !slices.Contains(allowed, value) {
			errorf(key, "unknown value %q; use %s", value, strings.Join(allowed, " or "))
		}
	}
	if !path.IsAbs(s.Address) {
		if name, port, err := net.SplitHostPort(s.Address); err != nil || name == "" || port == "" {
			errorf("address", "%q is neither HOST:PORT, such as 127.0.0.1:3310, nor a socket path, such as /run/scanner.sock", s.Address)
		}
	}
	if s.Timeout < 100*time.Millisecond || s.Timeout > maxTimeout {
		errorf("timeout", "%s is not allowed; use 100ms to %s", s.Timeout, maxTimeout)
	}
	if s.MaxMessage < 1<<10 || s.MaxMessage > 1<<30 {
		errorf("max_message", "%s is not allowed; use 1KiB to 1GiB", s.MaxMessage)
	}
	checkEnum("unavailable_action", s.UnavailableAction, policyDefer, policyPass)
	checkEnum("oversize_action", s.OversizeAction, policyPass, policyQuarantine, policyStrict)
	checkRange("connections", s.Connections, 1, maxConnections)
	checkRange("max_waiting", s.MaxWaiting, 0, maxWaiting)
	return errors.Join(errs...)
}
