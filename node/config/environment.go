package config

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

// otherEnv are variables with our prefix that are not keys: the commands read
// them, tests set them, and Kubernetes makes them for a service named bsmtpd.
var otherEnv = regexp.MustCompile(`^BSMTPD_(CONFIG|DATA|SERVER|TOKEN|TEST_.*|SERVICE_.*|PORT|PORT_.*)$`)

// environment puts the variables into a layer above the file.
func (l *loading) environment() {
	tree := map[string]any{}
	var names []string
	for _, k := range l.schema.keys {
		names = append(names, strings.ToLower(k.env))
	}
	slices.Sort(names)
	env := slices.Clone(l.o.Environ)
	slices.Sort(env)
	services := servicesIn(env)
	for _, pair := range env {
		name, text, _ := strings.Cut(pair, "=")
		if !strings.HasPrefix(name, EnvPrefix) || otherEnv.MatchString(name) || services.made(name, text) {
			continue
		}
		k := l.schema.byEnv[name]
		if k == nil {
			hint := "see doc/reference/config.md for valid names"
			if best := nearest(name, names); best != "" {
				hint = "did you mean " + strings.ToUpper(best) + "?"
			}
			l.add("environment "+name, "", "unknown variable; "+hint)
			continue
		}
		put(tree, k.path, l.loose(k, "environment "+name, text))
	}
	if err := l.v.MergeConfigMap(tree); err != nil {
		l.add("environment", "", err.Error())
	}
}

// services are the beginnings of the variables that Kubernetes makes in every pod for
// a service of its namespace: BSMTPD_MEMBERS for one named bsmtpd-members.
type services []string

const serviceHost = "_SERVICE_HOST"

// servicesIn finds them by the variable with the service's address, which all have.
func servicesIn(env []string) services {
	var found services
	for _, pair := range env {
		name, text, _ := strings.Cut(pair, "=")
		if base, ok := strings.CutSuffix(name, serviceHost); ok && strings.HasPrefix(name, EnvPrefix) {
			if _, err := netip.ParseAddr(text); err == nil {
				found = append(found, base)
			}
		}
	}
	return found
}

var (
	serviceNumber = regexp.MustCompile(`^(SERVICE_PORT(_[A-Z0-9_]+)?|PORT_[0-9]+_(TCP|UDP|SCTP)_PORT)$`)
	serviceURL    = regexp.MustCompile(`^PORT(_[0-9]+_(TCP|UDP|SCTP))?$`)
	serviceWord   = regexp.MustCompile(`^(SERVICE_HOST|PORT_[0-9]+_(TCP|UDP|SCTP)_(PROTO|ADDR))$`)
	digits        = regexp.MustCompile(`^[0-9]+$`)
)

// made reports a variable that Kubernetes made. It may have the name of a key: for a
// service named bsmtpd-delivery-out there is BSMTPD_DELIVERY_OUT_PORT=tcp://10.0.0.1:25.
func (s services) made(name, text string) bool {
	return slices.ContainsFunc(s, func(base string) bool {
		rest, ok := strings.CutPrefix(name, base+"_")
		return ok && (serviceWord.MatchString(rest) ||
			serviceNumber.MatchString(rest) && digits.MatchString(text) ||
			serviceURL.MatchString(rest) && strings.Contains(text, "://"))
	})
}
