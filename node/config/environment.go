package config

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

// nonSettingEnv are variables with our prefix that are not keys: the commands read
// them, tests set them, and Kubernetes makes them for a service named bsmtpd.
var nonSettingEnv = regexp.MustCompile(`^BSMTPD_(CONFIG|DATA|SERVER|TOKEN|TEST_.*|SERVICE_.*|PORT|PORT_.*)$`)

// loadEnv puts the variables into a layer above the file.
func (l *loader) loadEnv() {
	tree := map[string]any{}
	var names []string
	for _, k := range l.schema.keys {
		names = append(names, strings.ToLower(k.env))
	}
	slices.Sort(names)
	env := slices.Clone(l.opts.Environ)
	slices.Sort(env)
	services := findKubeServices(env)
	for _, pair := range env {
		name, value, _ := strings.Cut(pair, "=")
		if !strings.HasPrefix(name, EnvPrefix) || nonSettingEnv.MatchString(name) || services.isServiceVar(name, value) {
			continue
		}
		k := l.schema.byEnv[name]
		if k == nil {
			hint := "see doc/reference/config.md for valid names"
			if best := closestName(name, names); best != "" {
				hint = "did you mean " + strings.ToUpper(best) + "?"
			}
			l.addProblem("environment "+name, "", "unknown variable; "+hint)
			continue
		}
		setPath(tree, k.path, l.parseString(k, "environment "+name, value))
	}
	if err := l.layers.MergeConfigMap(tree); err != nil {
		l.addProblem("environment", "", err.Error())
	}
}

// kubeServices are the beginnings of the variables that Kubernetes makes in every pod for
// a service of its namespace: BSMTPD_MEMBERS for one named bsmtpd-members.
type kubeServices []string

const serviceHostSuffix = "_SERVICE_HOST"

// findKubeServices finds them by the variable with the service's address, which all have.
func findKubeServices(env []string) kubeServices {
	var found kubeServices
	for _, pair := range env {
		name, value, _ := strings.Cut(pair, "=")
		if base, ok := strings.CutSuffix(name, serviceHostSuffix); ok && strings.HasPrefix(name, EnvPrefix) {
			if _, err := netip.ParseAddr(value); err == nil {
				found = append(found, base)
			}
		}
	}
	return found
}

var (
	servicePortVar   = regexp.MustCompile(`^(SERVICE_PORT(_[A-Z0-9_]+)?|PORT_[0-9]+_(TCP|UDP|SCTP)_PORT)$`)
	serviceURLVar    = regexp.MustCompile(`^PORT(_[0-9]+_(TCP|UDP|SCTP))?$`)
	serviceStringVar = regexp.MustCompile(`^(SERVICE_HOST|PORT_[0-9]+_(TCP|UDP|SCTP)_(PROTO|ADDR))$`)
	digits           = regexp.MustCompile(`^[0-9]+$`)
)

// isServiceVar reports a variable that Kubernetes made. It may have the name of a key: for a
// service named bsmtpd-delivery-out there is BSMTPD_DELIVERY_OUT_PORT=tcp://10.0.0.1:25.
func (s kubeServices) isServiceVar(name, value string) bool {
	return slices.ContainsFunc(s, func(base string) bool {
		rest, ok := strings.CutPrefix(name, base+"_")
		return ok && (serviceStringVar.MatchString(rest) ||
			servicePortVar.MatchString(rest) && digits.MatchString(value) ||
			serviceURLVar.MatchString(rest) && strings.Contains(value, "://"))
	})
}
