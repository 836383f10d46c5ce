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
	maxPolicyLife  = 31_557_600 // seconds, a year; section 3.2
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

// Policy is what a domain says of its servers.
type Policy struct {
	Mode  Mode
	Life  time.Duration // so long it holds after it was fetched
	Hosts []string      // "mx.example.com" or "*.example.com"
}

// ParsePolicy reads the text of a policy (RFC 8461 section 3.2). "If any non-repeated field ... is
// duplicated, all entries except for the first SHALL be ignored", and so are fields that nobody knows.
func ParsePolicy(text string) (Policy, error) {
	var p Policy
	seen := map[string]string{}
	for line := range strings.Lines(text) {
		key, value, ok := strings.Cut(strings.TrimRight(line, "\r\n \t"), ":")
		key, value = strings.ToLower(strings.TrimSpace(key)), strings.TrimSpace(value)
		if !ok && key != "" {
			return p, fmt.Errorf("the policy has a line without a colon: %.60q", key)
		}
		if key != "mx" {
			if _, again := seen[key]; !again {
				seen[key] = value
			}
			continue
		}
		host, err := parsePattern(value)
		if err != nil {
			return p, err
		}
		if p.Hosts = append(p.Hosts, host); len(p.Hosts) > maxPolicyHosts {
			return p, fmt.Errorf("the policy lists more than %d MX hosts", maxPolicyHosts)
		}
	}
	seconds, err := strconv.ParseUint(seen["max_age"], 10, 64)
	p.Mode, p.Life = Mode(seen["mode"]), time.Duration(min(seconds, maxPolicyLife))*time.Second
	switch {
	case seen["version"] != "STSv1":
		return p, fmt.Errorf("unsupported policy version %.20q; expected STSv1", seen["version"])
	case err != nil:
		return p, fmt.Errorf("the policy's max_age is not a number of seconds: %.20q", seen["max_age"])
	case !slices.Contains([]Mode{ModeEnforce, ModeTesting, ModeNone}, p.Mode):
		return p, fmt.Errorf("invalid policy mode %.20q; expected enforce, testing or none", p.Mode)
	case len(p.Hosts) == 0 && p.Mode != ModeNone:
		return p, errors.New("the policy lists no MX hosts")
	}
	return p, nil
}

// parsePattern reads a name, or one with "*." in front of it.
func parsePattern(s string) (string, error) {
	name := strings.TrimPrefix(s, "*.")
	odd := func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '.' && r != '_'
	}
	if name == "" || len(name) > maxNameBytes || strings.ContainsFunc(name, odd) || strings.Contains(name, "..") || name[0] == '.' {
		return "", fmt.Errorf("invalid MX pattern %.60q in the policy", s)
	}
	return strings.ToLower(strings.TrimSuffix(s, ".")), nil
}

// Lists reports whether a policy names a server. A wildcard stands for one label (section 4.1).
func (p *Policy) Lists(server string) bool {
	server = strings.ToLower(strings.TrimSuffix(server, "."))
	_, parent, _ := strings.Cut(server, ".")
	return slices.ContainsFunc(p.Hosts, func(h string) bool {
		rest, wild := strings.CutPrefix(h, "*.")
		return h == server || wild && parent != "" && rest == parent
	})
}

// Text is the policy line by line, as reports have it.
func (p *Policy) Text() []string {
	out := []string{"version: STSv1", "mode: " + string(p.Mode)}
	for _, h := range p.Hosts {
		out = append(out, "mx: "+h)
	}
	return append(out, fmt.Sprintf("max_age: %d", p.Life/time.Second))
}

// BySTSPolicy is the way to a server of a domain that has a policy.
func BySTSPolicy(domain, server string, p *Policy) Way {
	listed := p.Lists(server)
	return Way{Kind: BySTS, Domain: domain, Server: server, Must: p.Mode == ModeEnforce, Listed: listed, Known: listed, Text: p.Text(), Hosts: p.Hosts}
}

// PolicyID reads the TXT records of _mta-sts.DOMAIN, and gives the id of its policy. "": the domain has
// none. "If the number of resulting records is not one ... senders MUST assume the recipient domain
// does not have an available MTA-STS Policy" (section 3.1).
func PolicyID(records []string) string {
	found := ""
	for _, r := range records {
		fields := tags(r)
		if len(fields) == 0 || fields[0] != [2]string{"v", "STSv1"} {
			continue
		}
		i := slices.IndexFunc(fields, func(f [2]string) bool { return f[0] == "id" })
		if found != "" || i < 0 || !isID(fields[i][1]) {
			return ""
		}
		found = fields[i][1]
	}
	return found
}

func isID(s string) bool {
	odd := func(r rune) bool { return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') }
	return s != "" && len(s) <= 32 && !strings.ContainsFunc(s, odd)
}

// tags reads a record "v=STSv1; id=1;".
func tags(record string) (out [][2]string) {
	for part := range strings.SplitSeq(record, ";") {
		if key, value, ok := strings.Cut(part, "="); ok {
			out = append(out, [2]string{strings.TrimSpace(key), strings.TrimSpace(value)})
		}
	}
	return out
}
