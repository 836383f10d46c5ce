package tlspolicy

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Limits on an MTA-STS policy.
const (
	MaxPolicyBytes = 64 << 10   // RFC 8461 section 3.3
	maxPolicyAge   = 31_557_600 // one year in seconds (RFC 8461 section 3.2)
	maxPolicyHosts = 500        // more than any real domain lists
	maxNameBytes   = 253        // length of a host name
)

// Mode is the mode of an MTA-STS policy, which determines how a noncompliant server is treated.
type Mode string

// The modes.
const (
	ModeEnforce Mode = "enforce" // do not deliver to it
	ModeTesting Mode = "testing" // deliver, and report the failure
	ModeNone    Mode = "none"    // the policy has been withdrawn
)

// STSPolicy is a parsed MTA-STS policy.
type STSPolicy struct {
	Mode   Mode
	MaxAge time.Duration // validity period after fetching
	MX     []string      // "mx.example.com" or "*.example.com"
}

// ParseSTSPolicy parses an MTA-STS policy (RFC 8461 section 3.2). "If any non-repeated field ... is duplicated, all
// entries except for the first SHALL be ignored". Unknown fields are ignored too.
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

// parsePattern parses an MX pattern: a host name with an optional "*." prefix.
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

// MatchesMX reports whether the policy lists an MX host. A wildcard matches one label (RFC 8461 section 4.1).
func (p *STSPolicy) MatchesMX(server string) bool {
	server = strings.ToLower(strings.TrimSuffix(server, "."))
	_, parent, _ := strings.Cut(server, ".")
	return slices.ContainsFunc(p.MX, func(h string) bool {
		rest, wildcard := strings.CutPrefix(h, "*.")
		return h == server || wildcard && parent != "" && rest == parent
	})
}

// Lines returns the policy as lines of text, as included in TLS reports.
func (p *STSPolicy) Lines() []string {
	out := []string{"version: STSv1", "mode: " + string(p.Mode)}
	for _, h := range p.MX {
		out = append(out, "mx: "+h)
	}
	return append(out, fmt.Sprintf("max_age: %d", p.MaxAge/time.Second))
}

// FromSTS returns the HostPolicy for an MX host of a domain that has the MTA-STS policy p.
func FromSTS(domain, server string, p *STSPolicy) HostPolicy {
	listed := p.MatchesMX(server)
	return HostPolicy{Kind: KindSTS, Domain: domain, ServerName: server, Enforce: p.Mode == ModeEnforce, MXListed: listed, MXValidated: listed, Text: p.Lines(), MXPatterns: p.MX}
}

// ParsePolicyID returns the policy ID from the TXT records of _mta-sts.DOMAIN, or "" if there is no policy. "If the
// number of resulting records is not one ... senders MUST assume the recipient domain does not have an available
// MTA-STS Policy" (RFC 8461 section 3.1).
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

// parseTags splits a record such as "v=STSv1; id=1;" into key-value pairs.
func parseTags(record string) (out [][2]string) {
	for part := range strings.SplitSeq(record, ";") {
		if key, value, ok := strings.Cut(part, "="); ok {
			out = append(out, [2]string{strings.TrimSpace(key), strings.TrimSpace(value)})
		}
	}
	return out
}
