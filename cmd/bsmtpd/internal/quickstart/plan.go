package quickstart

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
	"bsmtpd/host/setup"
	"bsmtpd/node/config"
	"bsmtpd/server/pickup/maildrop"
)

const (
	localhost = "127.0.0.1"

	// radiusPort is not 1813, which a FreeRADIUS on the same machine uses.
	radiusPort = "18130"

	maxFileBytes = 64 << 10 // for secrets and certificates
)

// plan is a validated configuration that has not been written yet.
type plan struct {
	values map[string]string // settings by key, in the syntax of --set
	files  map[string][]byte // missing files that the configuration refers to, by path
	text   []byte            // the configuration file
	config *config.Config
}

// newPlan returns the configuration of this node. in is nil on the first node.
func (r *run) newPlan(ctx context.Context, in *config.Inheritance) (*plan, error) {
	p := &plan{files: map[string][]byte{}, values: r.localSettings()}
	if r.invitation == nil {
		maps.Copy(p.values, r.providerSettings())
		in = r.firstNodeRADIUS()
	} else {
		maps.Copy(p.values, in.KnownSettings())
		if r.overrides["acme.eab_key_file"] != "" { // the two settings exclude each other
			delete(p.values, "acme.eab_key")
		}
	}
	if err := errors.Join(r.planRADIUS(p, in), r.planTLS(p, in)); err != nil {
		return nil, err
	}
	if err := r.render(p); err != nil {
		return nil, err
	}
	if key, value := r.addresses(ctx, p.config).setting(); value != "" && len(sourceIPs(p.config)) == 0 { // needs the configured resolver
		p.values[key] = value
	}
	return p, r.render(p)
}

// render applies --set to the plan's values, and derives its text and configuration from them.
func (r *run) render(p *plan) error {
	maps.Copy(p.values, r.overrides)
	settings, err := config.Generate(p.values)
	if err != nil {
		return err
	}
	p.text = append([]byte(r.header()), settings...)
	// Validate the file as the server will read it.
	mem := vfs.NewMem()
	preview := previewFS{FS: r.app.Host.FS, mem: mem}
	files := maps.Clone(p.files)
	files[r.configFile] = p.text
	for name, data := range files {
		if err := errors.Join(mem.MkdirAll(filepath.Dir(name), 0o700), host.WriteFile(mem, name, data)); err != nil {
			return err
		}
	}
	p.config, err = config.Load(config.Options{FS: preview, File: r.configFile})
	if problems, ok := errors.AsType[config.Problems](err); ok {
		for i := range problems {
			problems[i].Source = "new configuration" // its line numbers mean nothing to the user
		}
		return problems
	}
	return err
}

// header returns the comment at the top of the configuration file. On a joining node, it identifies the file as the
// result of an earlier attempt to join the same cluster.
func (r *run) header() string {
	role := ""
	if r.invitation != nil {
		role = ", a node of cluster " + r.invitation.cluster
	}
	return fmt.Sprintf("# Written by \"bsmtpd quickstart\" for %s%s.\n"+
		"# Omitted settings use their defaults. doc/reference/config.md in /usr/share/doc/bsmtpd lists them all.\n", r.hostname, role)
}

// nodeName returns the default node.name for a host: its first label.
func nodeName(hostname string) string {
	name, _, _ := strings.Cut(hostname, ".")
	return name
}

// localSettings returns the settings that do not come from the cluster.
func (r *run) localSettings() map[string]string {
	v := map[string]string{
		"node.name": nodeName(r.hostname), "node.hostname": r.hostname, "node.data_dir": r.dataDir,
		"smtpd.listen": ":25",
		"relay.listen": ":587", "relay.listen_tls": ":465", "relay.pickup.dir": r.pickupDir(),
		"mailbox.pop3.listen": ":110", "mailbox.pop3.listen_tls": ":995",
		"mailbox.imap.listen": ":143", "mailbox.imap.listen_tls": ":993",
		"api.address": ":443", "api.metrics_require_token": "true",
		"node.user": r.user.Name, "filter.rspamd.address": r.rspamd, "filter.clamd.address": r.clamd,
	}
	maps.DeleteFunc(v, func(_, value string) bool { return value == "" })
	if r.invitation != nil || len(r.otherNodes) > 0 {
		listen := cmp.Or(r.overrides["node.cluster.listen"], ":"+clusterPort)
		_, port, _ := net.SplitHostPort(listen) // config.Load reports an invalid address
		v["node.cluster.listen"], v["node.cluster.advertise"] = listen, net.JoinHostPort(r.hostname, cmp.Or(port, clusterPort))
	}
	return v
}

// pickupDir returns the directory for the sendmail command. Only the service gets the one that the command uses by
// default, because two servers must not collect from the same directory.
func (r *run) pickupDir() string {
	if r.forService {
		return maildrop.DefaultDir
	}
	return r.dataDir + "-pickup"
}

// providerSettings returns the settings of the first node that further nodes inherit.
func (r *run) providerSettings() map[string]string {
	domain := string(r.postmaster.Domain())
	portal := r.hostname
	if _, port, err := net.SplitHostPort(r.overrides["api.address"]); err == nil && port != "443" {
		portal = net.JoinHostPort(portal, port)
	}
	return map[string]string{
		"node.provider_domains": domain, "relay.dkim.domain": domain, "smtpd.postmaster": string(r.postmaster),
		"api.mx_hosts": strings.Join(append([]string{r.hostname}, r.otherNodes...), ","),
		"portal.url":   "https://" + portal,
	}
}

// firstNodeRADIUS returns the RADIUS settings from the flags, without secrets.
func (r *run) firstNodeRADIUS() *config.Inheritance {
	in := &config.Inheritance{RADIUSListen: net.JoinHostPort(localhost, radiusPort)}
	for _, network := range append([]string{localhost}, r.radiusClients...) {
		in.RADIUSClients = append(in.RADIUSClients, config.RADIUSClient{Network: network})
	}
	if len(r.radiusClients) > 0 {
		in.RADIUSListen = ":" + radiusPort
	}
	return in
}

// planRADIUS adds the RADIUS settings. The first client's secret goes in radius.secret, and clients without a secret
// use that file. Secrets that differ from the file go in the configuration.
func (r *run) planRADIUS(p *plan, in *config.Inheritance) error {
	p.values["login.radius.listen"] = in.RADIUSListen
	if address, port, err := net.SplitHostPort(in.RADIUSListen); err == nil {
		if ip, err := netip.ParseAddr(address); err != nil || !ip.IsLoopback() { // an address of the other node
			p.values["login.radius.listen"] = ":" + port
		}
	}
	clients := in.RADIUSClients
	if len(clients) == 0 {
		clients = []config.RADIUSClient{{Network: localhost}}
	}
	file, stored, err := r.planFile(p, "radius.secret", func() ([]byte, error) {
		random := make([]byte, 16)
		_, err := io.ReadFull(host.RandReader(r.app.Host.Rand("radius-secret")), random)
		return []byte(cmp.Or(clients[0].Secret, hex.EncodeToString(random)) + "\n"), err
	})
	if err != nil {
		return err
	}
	var items []map[string]string
	for _, c := range clients {
		if c.Secret == "" || c.Secret == string(bytes.TrimSpace(stored)) {
			items = append(items, map[string]string{"network": c.Network, "secret_file": file})
		} else {
			items = append(items, map[string]string{"network": c.Network, "secret": c.Secret})
		}
	}
	list, err := json.Marshal(items) // JSON is YAML
	p.values["login.radius.clients"] = string(list)
	return err
}

// planFile returns the path and contents of a file next to the configuration. If the file is missing, it adds the
// result of generate to the plan.
func (r *run) planFile(p *plan, name string, generate func() ([]byte, error)) (path string, data []byte, err error) {
	path = filepath.Join(filepath.Dir(r.configFile), name)
	if data, err = host.ReadFile(r.app.Host.FS, path, maxFileBytes); errors.Is(err, fs.ErrNotExist) {
		data, err = generate()
		p.files[path] = data
	}
	return path, data, err
}

// write writes the planned files, and then the configuration.
func (r *run) write(p *plan) error {
	if r.noPickupDir {
		delete(p.values, "relay.pickup.dir")
		if err := r.render(p); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p.files)) {
		if err := r.user.WriteFile(name, p.files[name]); err != nil {
			return err
		}
	}
	if current, err := r.readConfig(); err != nil || config.HasSettings(current) {
		return cmp.Or(err, r.errConfigured())
	}
	target, err := setup.Resolve(r.configFile)
	if err != nil {
		return err
	}
	return r.user.WriteFile(target, p.text)
}

// previewFS shows the files in mem in front of the real file system.
type previewFS struct {
	host.FS
	mem vfs.FS
}

func (p previewFS) choose(name string) vfs.FS {
	if info, err := p.mem.Stat(name); err == nil && !info.IsDir() {
		return p.mem
	}
	return p.FS
}

// Open implements vfs.FS.
func (p previewFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	return p.choose(name).Open(name, o...)
}

// Stat implements vfs.FS.
func (p previewFS) Stat(name string) (vfs.FileInfo, error) { return p.choose(name).Stat(name) }
