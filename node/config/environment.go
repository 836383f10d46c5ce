package config

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

// nonSettingEnv matches variables that begin with EnvPrefix but are not settings. They are read by subcommands, set
// by tests, or created by Kubernetes for a service named bsmtpd.
var nonSettingEnv = regexp.MustCompile(`^BSMTPD_(CONFIG|DATA|SERVER|TOKEN|TO_TOKEN|TEST_.*|SERVICE_.*|PORT|PORT_.*)$`)

// loadEnv applies the environment variables, which override the file.
func (l *loader) loadEnv() {
	tree := map[string]any{}
	var names []string
	for name := range l.schema.byEnv {
		names = append(names, strings.ToLower(name))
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
			l.addProblem("environment "+name, "", "unknown variable; "+hint+removedNamesHint)
			continue
		}
		setPath(tree, k.path, l.parseString(k, "environment "+name, value))
	}
	if err := l.layers.MergeConfigMap(tree); err != nil {
		l.addProblem("environment", "", err.Error())
	}
}

// kubeServices holds the prefixes of the variables that Kubernetes sets in every pod for each service in its
// namespace, such as BSMTPD_MEMBERS for the service bsmtpd-members.
type kubeServices []string

const serviceHostSuffix = "_SERVICE_HOST"

// findKubeServices detects Kubernetes services by the _SERVICE_HOST variable that each of them has.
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

// isServiceVar reports whether Kubernetes set the variable. Its name may collide with a setting: a service named
// bsmtpd-delivery-outbound produces BSMTPD_DELIVERY_OUTBOUND_PORT=tcp://10.0.0.1:25.
func (s kubeServices) isServiceVar(name, value string) bool {
	return slices.ContainsFunc(s, func(base string) bool {
		rest, ok := strings.CutPrefix(name, base+"_")
		return ok && (serviceStringVar.MatchString(rest) ||
			servicePortVar.MatchString(rest) && digits.MatchString(value) ||
			serviceURLVar.MatchString(rest) && strings.Contains(value, "://"))
	})
}
