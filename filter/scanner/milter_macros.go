package scanner

import (
	"time"

	"github.com/d--j/go-milter"
)

// macros are what a milter is told beside the steps of a session, by their names in sendmail.
type macros map[milter.MacroName]string

var _ milter.Macros = macros(nil)

// Get implements milter.Macros.
func (m macros) Get(name milter.MacroName) string { return m[name] }

// GetEx implements milter.Macros.
func (m macros) GetEx(name milter.MacroName) (string, bool) {
	value, ok := m[name]
	return value, ok
}

// macroOptions says which macros go with which step; a milter may ask for others. The date b belongs
// to the beginning: with each recipient it makes filters believe in mail from the future.
func macroOptions() []milter.Option {
	const id = milter.MacroQueueId
	return []milter.Option{
		milter.WithoutDefaultMacros(),
		milter.WithMacroRequest(milter.StageConnect, []milter.MacroName{
			milter.MacroMTAFQDN, milter.MacroDaemonName, milter.MacroMTAVersion, milter.MacroIfName,
			milter.MacroRFC1413AuthInfo, milter.MacroDateRFC822Current, milter.MacroClientName, milter.MacroClientAddr,
		}),
		milter.WithMacroRequest(milter.StageHelo, []milter.MacroName{milter.MacroTlsVersion, milter.MacroCipher}),
		milter.WithMacroRequest(milter.StageMail, []milter.MacroName{
			id, milter.MacroMailAddr, milter.MacroMailHost, milter.MacroClientName, milter.MacroClientAddr, milter.MacroAuthAuthen,
		}),
		milter.WithMacroRequest(milter.StageRcpt, []milter.MacroName{id, milter.MacroRcptAddr, milter.MacroRcptHost}),
		milter.WithMacroRequest(milter.StageData, []milter.MacroName{id}),
		milter.WithMacroRequest(milter.StageEOH, []milter.MacroName{id}),
		milter.WithMacroRequest(milter.StageEOM, []milter.MacroName{id}),
	}
}

// newMacros a visit. The one that tells of a log-in means "trusted", and is there for customers' own
// mail alone.
func newMacros(env *Envelope, now time.Time) macros {
	addr := env.Client.Addr().Unmap().WithZone("")
	client := addressLiteral(addr)
	m := macros{
		milter.MacroMTAFQDN:           env.Hostname,
		milter.MacroIfName:            env.Hostname,
		milter.MacroDaemonName:        "bsmtpd",
		milter.MacroMTAVersion:        "bsmtpd",
		milter.MacroQueueId:           env.ID,
		milter.MacroDateRFC822Current: now.Format(time.RFC1123Z),
		milter.MacroMailAddr:          env.From.Wire(),
		milter.MacroMailHost:          string(env.From.Domain()),
		milter.MacroClientName:        env.ClientName,
		milter.MacroRFC1413AuthInfo:   client,
		milter.MacroTlsVersion:        env.TLS,
		milter.MacroCipher:            env.Cipher,
		milter.MacroAuthAuthen:        env.User,
	}
	if env.ClientName != "" {
		m[milter.MacroRFC1413AuthInfo] = env.ClientName + " " + client
	}
	if addr.IsValid() {
		m[milter.MacroClientAddr] = addr.String()
	}
	for name, value := range m {
		if m[name] = sanitize(value); m[name] == "" {
			delete(m, name) // what is not known is not said
		}
	}
	return m
}
