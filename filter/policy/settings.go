// Package policy holds customers' filter Settings, resolves them into Rules, and combines each stage's Findings
// into a Decision with a Verdict. A Summary records that decision in a signed header.
//
// The package is deterministic; see CONTRIBUTING.md.
package policy

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/mail"
)

// Settings holds the filter settings of an account or domain, by key. An unset key falls back from the domain to
// its account, then to the provider's filter.defaults, then to the built-in default.
type Settings map[string]string

// Setting describes one filter setting.
type Setting struct {
	Key         string
	Group       Group
	Values      []string // in order of strictness; empty for free text, which parse validates
	Default     string
	Description string // help text
	MinVersion  int    // first machine.ProtocolVersion that supports it; 0 if as old as the filter

	// ProviderOnly prevents customers from changing the setting.
	ProviderOnly bool
	// Lock, if set, is a value that only the provider can set or remove. It wins over any other value in any layer.
	Lock string
	// AccountOnly prevents a domain from having a value of its own.
	AccountOnly bool

	parse func(string) (canonical string, err error)
}

// Values of the settings.
const (
	Off           = "off"
	On            = "on"
	Strict        = "strict"
	WhenOnline    = "when-online"
	WhenReachable = "when-reachable"
	Required      = "required"
	Listed        = "listed"
	Daily         = "daily"
	Forbidden     = "forbidden"
)

// WhenReachableVersion is the first protocol version that supports recipients=when-reachable.
const WhenReachableVersion = 24

// KeyCertainSpam is the key of the action for high-confidence spam.
const KeyCertainSpam = "certain-spam"

// KeyJunk is the key of the setting that files tagged spam in Junk.
const KeyJunk = "junk"

// KeySharedVotes is the key of the setting by which an account takes part in shared votes.
const KeySharedVotes = "shared-votes"

// Group is the heading under which a setting is displayed.
type Group string

// The groups, in display order.
const (
	GroupSpam       Group = "Spam and viruses"
	GroupSenders    Group = "Senders and recipients"
	GroupFiles      Group = "Files (on: quarantine the message; strict: reject it)"
	GroupMacros     Group = "Macros in documents (on: quarantine the message; strict: reject it)"
	GroupQuarantine Group = "Quarantine"
)

// AllSettings returns all settings in display order.
func AllSettings() []Setting { return slices.Clone(settings) }

// These tables are built once, because they are used for every message.
var (
	fileSettings  = newFileSettings()
	settings      = slices.Concat(mailSettings(), fileSettings, quarantineSettings())
	settingsByKey = indexSettings(settings)
)

func indexSettings(all []Setting) map[string]*Setting {
	out := make(map[string]*Setting, len(all))
	for i := range all {
		out[all[i].Key] = &all[i]
	}
	return out
}

func mailSettings() []Setting {
	actions := []string{Accept.String(), Tag.String(), Quarantine.String(), Reject.String()}
	return []Setting{
		{Key: "spam", Group: GroupSpam, Values: actions, Default: "tag",
			Description: "action for probable spam: accept, tag in the header, quarantine or reject"},
		{Key: "spam-score", Group: GroupSpam, Default: "5", parse: parseScore,
			Description: "score threshold for probable spam; lower is stricter"},
		{Key: KeyCertainSpam, Group: GroupSpam, Values: actions, Default: "quarantine",
			Description: "action for high-confidence spam"},
		{Key: "certain-score", Group: GroupSpam, Default: "12", parse: parseScore,
			Description: "score threshold for high-confidence spam"},
		{Key: "subject", Group: GroupSpam, Default: "", parse: parseSubjectPrefix,
			Description: "subject prefix for tagged mail, such as [spam]; none: tag in the header only"},
		{Key: KeyJunk, Group: GroupSpam, Values: []string{Off, On}, Default: Off, MinVersion: 23,
			Description: "file tagged spam in the Junk folder of a mailbox; new accounts default to on"},
		{Key: KeySharedVotes, Group: GroupSpam, Values: []string{Off, On, Forbidden}, Default: Off, MinVersion: SharedVotesVersion,
			Lock: Forbidden, AccountOnly: true,
			Description: "share the account's spam reports as hashes, and tag mail that three customers have reported; new clusters default to on; " +
				"forbidden is off, and only the provider can change it"},
		{Key: "virus", Group: GroupSpam, Values: []string{Quarantine.String(), Reject.String()}, Default: "reject",
			Description: "action for mail that contains a virus"},
		{Key: "unscanned", Group: GroupSpam, Values: []string{Accept.String(), Tag.String(), Quarantine.String()}, Default: "tag",
			Description: "action for mail that could not be scanned because of its size, damage or repeated scanner failures; tag: deliver it, marked as unscanned in the X-Bsmtpd-Filter header but not as spam"},
		{Key: "spoofing", Group: GroupSenders, Values: []string{Off, On, Strict}, Default: On,
			Description: "mail from other senders that uses your domain in the From header: on treats it as spam, strict rejects it"},
		{Key: "dmarc", Group: GroupSenders, Values: []string{Off, On}, Default: On,
			Description: "quarantine or tag mail that fails DMARC, according to the From domain's policy"},
		{Key: "recipients", Group: GroupSenders, Values: []string{Off, WhenOnline, WhenReachable, Required, Listed}, Default: WhenOnline,
			Description: "recipient verification: off, when-online (check with your server while it is online), " +
				"when-reachable (always check, and accept if it does not respond; the default for new backup MX domains), " +
				"required (defer mail until your server responds) or listed (accept listed addresses only)"},
		{Key: "greylist", Group: GroupSenders, Values: []string{Off, On}, Default: On,
			Description: "greylisting: defer mail from unknown servers for five minutes; spammers rarely retry"},
		{Key: "filtering", Group: GroupSenders, Values: []string{Off, On}, Default: On, MinVersion: 12,
			Description: "filter this domain's mail; if off, all other settings except recipients=listed are ignored"},
	}
}

func quarantineSettings() []Setting {
	return []Setting{
		{Key: "digest", Group: GroupQuarantine, Values: []string{Off, Daily}, Default: Daily, AccountOnly: true,
			Description: "daily digest of newly quarantined mail; the account's setting applies to all its domains"},
		{Key: "release", Group: GroupQuarantine, Values: []string{Off, On}, Default: On, MinVersion: 5, ProviderOnly: true,
			Description: "allow the customer to release quarantined mail, except mail with a virus"},
	}
}

// LookupSetting returns the setting with the given key.
func LookupSetting(key string) (Setting, error) {
	if s, ok := settingsByKey[key]; ok {
		return *s, nil
	}
	var keys []string
	for _, s := range settings {
		keys = append(keys, s.Key)
	}
	return Setting{}, fmt.Errorf("unknown filter setting %q; valid settings are %s", key, strings.Join(keys, ", "))
}

// ParseValue validates a value and returns its canonical form.
func (s Setting) ParseValue(value string) (string, error) {
	value = strings.TrimSpace(value)
	if s.parse != nil {
		canonical, err := s.parse(value)
		if err != nil {
			return "", mail.FieldErrorf(s.Key, "%w", err)
		}
		return canonical, nil
	}
	word := strings.ToLower(value)
	switch { // also accept the English and Dutch booleans that spreadsheets use
	case slices.Contains(s.Values, word):
		return word, nil
	case slices.Contains(s.Values, On) && slices.Contains([]string{"yes", "true", "1", "ja", "aan", "waar"}, word):
		return On, nil
	case slices.Contains(s.Values, Off) && slices.Contains([]string{"no", "false", "0", "nee", "uit", "onwaar"}, word):
		return Off, nil
	}
	return "", mail.FieldErrorf(s.Key, "unknown value %q; use %s", value, orList(s.Values))
}

func orList(words []string) string {
	if len(words) < 2 {
		return strings.Join(words, "")
	}
	return strings.Join(words[:len(words)-1], ", ") + " or " + words[len(words)-1]
}

const maxScore = 1000

// parseScore validates a score. It accepts a decimal comma, as in "4,5", but not the ambiguous "1,000".
func parseScore(s string) (string, error) {
	number := s
	if i := strings.IndexByte(s, ','); i >= 0 && len(s)-i <= len(",25") {
		number = s[:i] + "." + s[i+1:]
	}
	f, err := strconv.ParseFloat(number, 64)
	if err != nil || !(f > 0 && f <= maxScore) {
		return "", fmt.Errorf("%q is not a valid score; use a number such as 5 or 7.5, at most %d", s, maxScore)
	}
	return number, nil
}

const maxSubjectPrefixLen = 40

func parseSubjectPrefix(s string) (string, error) {
	if len(s) > maxSubjectPrefixLen || strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' }) {
		return "", fmt.Errorf("%q is not a valid subject prefix; use at most %d printable ASCII characters", s, maxSubjectPrefixLen)
	}
	return s, nil
}

// Parse parses "key=value" pairs. An empty value reverts to the inherited setting.
func Parse(pairs []string) (Settings, error) {
	out := Settings{}
	for _, pair := range pairs {
		key, value, ok := strings.Cut(pair, "=")
		if !ok {
			return nil, fmt.Errorf("%q is not KEY=VALUE, such as spam=quarantine", pair)
		}
		out[strings.TrimSpace(key)] = value
	}
	return out.Canonical()
}

// Canonical validates the settings and returns them in canonical form. An empty value is kept, and means unset.
func (s Settings) Canonical() (Settings, error) {
	out := make(Settings, len(s))
	for _, key := range slices.Sorted(maps.Keys(s)) {
		setting, err := LookupSetting(key)
		if err != nil {
			return nil, err
		}
		if out[key] = ""; strings.TrimSpace(s[key]) == "" {
			continue
		}
		if out[key], err = setting.ParseValue(s[key]); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// IsLock reports whether a canonical value is s.Lock.
func (s Setting) IsLock(value string) bool { return value != "" && value == s.Lock }

// Effective returns the value from the first layer that validly sets s, and that layer's index. If none does, it
// returns the built-in default and len(layers). A layer with s.Lock comes before all others.
func (s Setting) Effective(layers ...Settings) (value string, layer int) {
	if i := slices.IndexFunc(layers, func(l Settings) bool { return s.IsLock(l[s.Key]) }); i >= 0 {
		return s.Lock, i
	}
	for i, l := range layers {
		if v, err := s.ParseValue(l[s.Key]); l[s.Key] != "" && err == nil {
			return v, i
		}
	}
	return s.Default, len(layers)
}

// Rules are the resolved and parsed settings for a recipient.
type Rules struct {
	Off                     bool // filtering=off, although the account has the filter enabled
	Spam, Certain           Verdict
	SpamScore, CertainScore float64
	SubjectPrefix           string
	Junk                    bool // mailboxes file tagged spam in Junk
	SharedVotes             bool
	Virus, Unscanned        Verdict
	Spoofing                string
	DMARC, Greylist         bool
	Recipients              string
	Files                   map[string]Verdict // the verdict for each file class, by setting key
}

// Resolve computes Rules from layers of settings, given in order of decreasing precedence. It ignores unknown keys
// and values, which a newer build may have written.
func Resolve(layers ...Settings) Rules {
	value := func(key string) string {
		setting, _ := LookupSetting(key)
		v, _ := setting.Effective(layers...)
		return v
	}
	score := func(key string) float64 {
		f, _ := strconv.ParseFloat(value(key), 64)
		return f
	}
	r := Rules{
		Spam: parseVerdict(value("spam")), Certain: parseVerdict(value(KeyCertainSpam)), SpamScore: score("spam-score"), CertainScore: score("certain-score"),
		SubjectPrefix: value("subject"), Virus: parseVerdict(value("virus")), Unscanned: parseVerdict(value("unscanned")), Spoofing: value("spoofing"),
		Junk: value(KeyJunk) == On, DMARC: value("dmarc") == On, Greylist: value("greylist") == On, Recipients: value("recipients"), Files: map[string]Verdict{},
	}
	r.SharedVotes = value(KeySharedVotes) == On
	for _, s := range fileSettings {
		r.Files[s.Key] = map[string]Verdict{Off: Accept, On: Quarantine, Strict: Reject}[value(s.Key)]
	}
	if r.Off = value("filtering") == Off; r.Off {
		r.Recipients = Off
	}
	r.CertainScore = max(r.CertainScore, r.SpamScore)
	return r
}

func parseVerdict(s string) Verdict {
	for v := Accept; v <= Reject; v++ {
		if v.String() == s {
			return v
		}
	}
	return Accept
}

// Scope identifies the owner of settings: an account, or one of its domains.
type Scope struct {
	Login  mail.Login  `cbor:"1,keyasint"`
	Domain mail.Domain `cbor:"2,keyasint,omitempty"` // empty for the whole account
}
