package quickstart

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"bsmtpd/host/setup"
	"bsmtpd/node"
	"bsmtpd/node/config"
)

// repeat runs the command on a node that has a configuration. The file may have been edited, so it takes precedence
// over the flags, and is never written.
func (r *run) repeat(ctx context.Context, current []byte) (*config.Config, error) {
	if _, err := config.Generate(r.overrides); err != nil {
		return nil, err
	}
	source := config.Options{FS: r.app.Host.FS, File: r.configFile, DataDir: r.dataDir}
	conf, err := config.Load(source)
	if err != nil {
		return nil, err
	}
	if name, _ := parseHostname(conf.Node.Hostname); name != r.hostname {
		return nil, fmt.Errorf("%w\nits node.hostname is %s; a repeated run needs it to be %s", r.errConfigured(), cmp.Or(conf.Node.Hostname, "not set"), r.hostname)
	}
	r.warnOfIgnoredFlags(source, conf)
	if r.forService && !filepath.IsAbs(conf.Node.DataDir) { // relative to the unit's working directory
		conf.Node.DataDir = filepath.Join(filepath.Dir(serviceDataDir), conf.Node.DataDir)
	}
	r.dataDir = conf.Node.DataDir
	if r.user, err = setup.ServerUser(conf.Node.User, r.dataDir); err != nil {
		return nil, err
	}
	if conn := r.dialServer(ctx); conn != nil {
		conn.Close()
		r.serving = true
	}
	if r.invitation == nil {
		if len(r.otherNodes) > 0 && conf.Node.Cluster.Listen == "" {
			return nil, fmt.Errorf("--cluster: %s describes a standalone server; set node.cluster.listen to :%s and node.cluster.advertise to %s:%[2]s there, "+
				"restart the server, and run this command again", r.configFile, clusterPort, r.hostname)
		}
		return conf, r.setUpFirstNode(ctx, conf, true)
	}
	if title, _, _ := strings.Cut(r.header(), "\n"); !bytes.Contains(current, []byte(title)) {
		if _, hasPeers, err := node.InspectDataDir(r.app.Host, r.dataDir); err != nil || !hasPeers {
			return nil, cmp.Or(err, r.errConfigured())
		}
	}
	return conf, r.resumeJoin(ctx, conf, nil)
}

// warnOfIgnoredFlags names the settings for which the flags ask for other values than conf has.
func (r *run) warnOfIgnoredFlags(source config.Options, conf *config.Config) {
	wanted := map[string]string{
		"smtpd.postmaster": string(r.postmaster), "acme.directory": r.acmeDirectory,
		"smtpd.tls_cert": r.tlsCert, "smtpd.tls_key": r.tlsKey,
	}
	if r.app.DataDir != "" {
		wanted["node.data_dir"] = r.dataDir
	}
	if len(r.otherNodes) > 0 {
		wanted["api.mx_hosts"] = r.providerSettings()["api.mx_hosts"]
	}
	maps.DeleteFunc(wanted, func(_, value string) bool { return value == "" })
	maps.Copy(wanted, r.overrides)
	var differing []string
	for _, key := range slices.Sorted(maps.Keys(wanted)) {
		source.Flags = map[string]string{key: wanted[key]}
		if changed, err := config.Load(source); err != nil || !reflect.DeepEqual(changed, conf) {
			differing = append(differing, key)
		}
	}
	missing := slices.Clone(r.radiusClients)
	for _, client := range conf.Login.Radius.Clients {
		missing = slices.DeleteFunc(missing, func(network string) bool { return network == client.Network })
	}
	if len(missing) > 0 {
		differing = append(differing, "login.radius.clients")
	}
	if len(differing) > 0 {
		r.warn("%s was kept, although the flags ask for other values of %s; to change them, edit that file", r.configFile, strings.Join(differing, ", "))
	}
}
