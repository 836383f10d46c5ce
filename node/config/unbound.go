package config

import (
	"fmt"
	"slices"
)

// optionalListeners are the listeners whose default address may be in use without stopping the server.
var optionalListeners = []string{"relay.listen", "mailbox.pop3.listen", "mailbox.imap.listen"}

// requestedListeners returns the optionalListeners that are explicitly set to their default address.
func (l *loader) requestedListeners() (keys []string) {
	for _, path := range optionalListeners {
		k := l.schema.keys[path]
		addresses := l.root.FieldByIndex(k.index).Interface().([]string)
		if l.sourceOf(path) != "default" && slices.Contains(addresses, k.defaultTag) {
			keys = append(keys, path)
		}
	}
	return keys
}

// UnboundWarnings reports the configured listeners that are missing from listenAddrs, the bound addresses by key. It
// ignores listeners that the operator has not set, because several servers on one machine share the defaults.
func (c *Config) UnboundWarnings(listenAddrs map[string][]string) (warnings []string) {
	for _, key := range c.requestedListeners {
		address := configSchema().keys[key].defaultTag
		isShared := slices.Contains(c.SMTPD.Listen, address)
		if !isShared && !slices.Contains(listenAddrs[key], address) {
			warnings = append(warnings, fmt.Sprintf("%s: the service is not running, because it could not listen on %s; "+
				"free the port or change the setting, and restart", key, address))
		}
	}
	return warnings
}
