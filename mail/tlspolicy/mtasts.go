package tlspolicy

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Bounds of an MTA-STS policy.
const (
	MaxPolicyBytes = 64 << 10   // RFC 8461 section 3.3
	maxPolicyAge   = 31_557_600 // seconds, a year; section 3.2
	maxPolicyHosts = 500        // more servers than any domain names
	maxNameBytes   = 253        // of a host
)

// Mode says what a policy wants done with a server that breaks it.
type Mode string

// The modes.
const (
	ModeEnforce Mode = "enforce" // it gets no mail
	ModeTesting Mode = "testing" // it gets mail, and the domain is told
	ModeNone    Mode = "none"    // there is no policy any more
)

// STSPolicy is what a domain says of its servers.
type STSPolicy struct {
	Mode   Mode
	MaxAge time.Duration // so long it holds after it was fetched
	MX     []string      // "mx.example.com" or "*.example.com"
}

// ParseSTSPolicy reads the text of a policy (RFC 8461 section 3.2). "If any non-repeated field ... is
// duplicated, all entries except for the first SHALL be ignored", and so are fields that nobody knows.
func ParseSTSPolicy(text string) (STSPolicy, error) {
	var p STSPolicy
	values := map[string]string{}
	for line := range strings.Lines(text) {
		key, value, ok := strings.Cut(strings.TrimRight(line, "\r\n \t"), ":")
		key, value = strings.ToLower(strings.TrimSpace(key)), strings.TrimSpace(value)
		if !ok && key != "" {
			return p, fmt.Errorf("the policy has a line without a colon: %.60q", key)
		}
		if key != "mx" {
			if _, dup := values[key]; !dup {
				values[key] = value
			}
			continue
		}
		host, err := parsePattern(value)
		if err != nil {
			return p, err
		}
		if p.MX = append(p.MX, host); len(p.MX) > maxPolicyHosts {
			return p, fmt.Errorf("the policy lists more than %d MX hosts", maxPolicyHosts)
		}
	}
	seconds, err := strconv.ParseUint(values["max_age"], 10, 64)
	p.Mode, p.MaxAge = Mode(values["mode"]), time.Duration(min(seconds, maxPolicyAge))*time.Second
	switch {
	case values["version"] != "STSv1":
		return p, fmt.Errorf("unsupported policy version %.20q; expected STSv1", values["version"])
	case err != nil:
		return p, fmt.Errorf("the policy's max_age is not a number of seconds: %.20q", values["max_age"])
	case !slices.Contains([]Mode{ModeEnforce, ModeTesting, ModeNone}, p.Mode):
		return p, fmt.Errorf("invalid policy mode %.20q; expected enforce, testing or none", p.Mode)
	case len(p.MX) == 0 && p.Mode != ModeNone:
		return p, errors.New("the policy lists no MX hosts")
	}
	return p, nil
}

// parsePattern reads a name, or one with "*." in front of it.
func parsePattern(s string) (string, error) {
	name := strings.TrimPrefix(s, "*.")
	invalid := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '.' && r != '_'
	}
	if name == "" || len(name) > maxNameBytes || strings.ContainsFunc(name, invalid) || strings.Contains(name, "..") || name[0] == '.' {
		return "", fmt.Errorf("invalid MX pattern %.60q in the policy", s)
	}
	return strings.ToLower(strings.TrimSuffix(s, ".")), nil
}

// MatchesMX reports whether a policy names a server. A wildcard stands for one label (section 4.1).
func (p *STSPolicy) MatchesMX(server string) bool {
	server = strings.ToLower(strings.TrimSuffix(server, "."))
	_, parent, _ := strings.Cut(server, ".")
	return slices.ContainsFunc(p.MX, func(h string) bool {
		rest, wildcard := strings.CutPrefix(h, "*.")
		return h == server || wildcard && parent != "" && rest == parent
	})
}

// Lines is the policy line by line, as reports have it.
func (p *STSPolicy) Lines() []string {
	out := []string{"version: STSv1", "mode: " + string(p.Mode)}
	for _, h := range p.MX {
		out = append(out, "mx: "+h)
	}
	return append(out, fmt.Sprintf("max_age: %d", p.MaxAge/time.Second))
}

// FromSTS is the way to a server of a domain that has a policy.
func FromSTS(domain, server string, p *STSPolicy) HostPolicy {
	listed := p.MatchesMX(server)
	return HostPolicy{Kind: KindSTS, Domain: domain, ServerName: server, Enforce: p.Mode == ModeEnforce, MXListed: listed, MXValidated: listed, Text: p.Lines(), MXPatterns: p.MX}
}

// ParsePolicyID reads the TXT records of _mta-sts.DOMAIN, and gives the id of its policy. "": the domain has
// none. "If the number of resulting records is not one ... senders MUST assume the recipient domain
// does not have an available MTA-STS Policy" (section 3.1).
func ParsePolicyID(records []string) string {
	id := ""
	for _, r := range records {
		fields := parseTags(r)
		if len(fields) == 0 || fields[0] != [2]string{"v", "STSv1"} {
			continue
		}
		i := slices.IndexFunc(fields, func(f [2]string) bool { return f[0] == "id" })
		if id != "" || i < 0 || !isID(fields[i][1]) {
			return ""
		}
		id = fields[i][1]
	}
	return id
}

func isID(s string) bool {
	invalid := func(r rune) bool { return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') }
	return s != "" && len(s) <= 32 && !strings.ContainsFunc(s, invalid)
}

// parseTags reads a record "v=STSv1; id=1;".
func parseTags(record string) (out [][2]string) {
	for part := range strings.SplitSeq(record, ";") {
		if key, value, ok := strings.Cut(part, "="); ok {
			out = append(out, [2]string{strings.TrimSpace(key), strings.TrimSpace(value)})
		}
	}
	return out
}
