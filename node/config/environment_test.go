package config

import (
	"strings"
	"testing"
)

// serviceLinks returns the variables that the kubelet sets in every pod for a service with two ports.
func serviceLinks(service, ip string) []string {
	p := strings.ToUpper(strings.ReplaceAll(service, "-", "_")) + "_"
	url := ip
	if strings.Contains(ip, ":") {
		url = "[" + ip + "]"
	}
	return []string{
		p + "SERVICE_HOST=" + ip, p + "SERVICE_PORT=2600", p + "SERVICE_PORT_CLUSTER=2600", p + "SERVICE_PORT_RADIUS_UDP=1813",
		p + "PORT=tcp://" + url + ":2600",
		p + "PORT_2600_TCP=tcp://" + url + ":2600", p + "PORT_2600_TCP_PROTO=tcp", p + "PORT_2600_TCP_PORT=2600", p + "PORT_2600_TCP_ADDR=" + ip,
		p + "PORT_1813_UDP=udp://" + url + ":1813", p + "PORT_1813_UDP_PROTO=udp", p + "PORT_1813_UDP_PORT=1813", p + "PORT_1813_UDP_ADDR=" + ip,
	}
}

func TestKubernetesServiceVariablesAreIgnored(t *testing.T) {
	for _, service := range []string{"bsmtpd", "bsmtpd-members", "bsmtpd-smtpd", "bsmtpd-delivery-out", "bsmtpd2", "bsmtpd-node-cluster-listen"} {
		for _, ip := range []string{"10.96.0.7", "fd00::7"} {
			c, err := Load(Options{Environ: serviceLinks(service, ip)})
			if err != nil {
				t.Errorf("%s: %v", service, err)
			} else if Dump(c) != Dump(Default()) {
				t.Errorf("%s changes the settings:\n%s", service, Dump(c))
			}
		}
	}
}

func TestUserVariablesAreNotMistakenForServiceVariables(t *testing.T) {
	env := append(serviceLinks("bsmtpd-delivery-outbound", "10.96.0.7"), serviceLinks("bsmtpd-members", "10.96.0.8")...)
	for i, v := range env {
		if strings.HasPrefix(v, "BSMTPD_DELIVERY_OUTBOUND_PORT=") {
			env[i] = "BSMTPD_DELIVERY_OUTBOUND_PORT=2525" // the pod's own variable overrides the service's
		}
	}
	c, err := Load(Options{Environ: env})
	if err != nil || c.Delivery.OutboundPort != 2525 {
		t.Errorf("the user's port is not taken: %v", err)
	}
	for mistyped, want := range map[string]string{
		"BSMTPD_SMPTD_LISTEN=:25":      "unknown variable; did you mean BSMTPD_SMTPD_LISTEN?",
		"BSMTPD_MEMBERS_PORTS=2600":    "unknown variable",
		"BSMTPD_MEMBERS_PORT=2600":     "unknown variable", // Kubernetes would set a URL
		"BSMTPD_SMTPD_PORT=25":         "unknown variable",
		"BSMTPD_SMTPD_SERVICE_PORT=25": "unknown variable", // no service has that name
	} {
		name, _, _ := strings.Cut(mistyped, "=")
		if _, err := Load(Options{Environ: append([]string{mistyped}, env...)}); err == nil || !strings.Contains(err.Error(), name+": "+want) {
			t.Errorf("%s: %v", mistyped, err)
		}
	}
}
