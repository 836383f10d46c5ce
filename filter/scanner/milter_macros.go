package scanner

import (
	"time"

	"github.com/d--j/go-milter"
)

// macros holds the sendmail macros that are sent to a milter with the protocol steps.
type macros map[milter.MacroName]string

var _ milter.Macros = macros(nil)

// Get implements milter.Macros.
func (m macros) Get(name milter.MacroName) string { return m[name] }

// GetEx implements milter.Macros.
func (m macros) GetEx(name milter.MacroName) (string, bool) {
	value, ok := m[name]
	return value, ok
}

// macroOptions returns the default macros for each step; a milter may request others. The date macro b is sent only
// at connect. If it is sent with each recipient, filters conclude that the mail is dated in the future.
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

// newMacros returns the macro values for a message. Milters treat {auth_authen} as a sign of trust, so it is set
// only for mail that customers submit.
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
			delete(m, name) // omit unknown values
		}
	}
	return m
}
