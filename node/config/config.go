// Package config reads, checks and watches the settings.
//
// Each package that has settings declares a struct Config with the tags key,
// default, doc, reload, secret and path on its fields; Config puts them together. From
// the tags come the file's form, the names in the environment, the defaults and
// doc/config.md.
//
// Fields may be string, bool, whole numbers, float64, time.Duration, mail.Size,
// anything with UnmarshalText, lists of these, structs (a section) and lists of
// structs. A field without a key is no setting.
package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"bsmtpd/account/auth"
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch"
	"bsmtpd/account/events/webhook"
	"bsmtpd/account/mirror"
	"bsmtpd/account/port25/enforcer"
	"bsmtpd/api"
	"bsmtpd/cluster/membership"
	"bsmtpd/cluster/pki"
	"bsmtpd/delivery"
	"bsmtpd/delivery/bounce"
	"bsmtpd/delivery/forward"
	"bsmtpd/delivery/ippool/monitor"
	"bsmtpd/filter"
	"bsmtpd/filter/outbound"
	"bsmtpd/mail"
	"bsmtpd/portal"
	"bsmtpd/server/loginevents"
	"bsmtpd/server/mailbox"
	"bsmtpd/server/pickup"
	"bsmtpd/server/smtpd"
	"bsmtpd/spool"
)

// Config is every setting of a node.
type Config struct {
	Node Node `key:"node" doc:"The node itself: its name, its data, its log and how it keeps the spool."`

	SMTPD    smtpd.Config       `key:"smtpd" doc:"The edge: where mail comes in."`
	Relay    Relay              `key:"relay" doc:"The relay: customers' mail to the world. doc/relay.md tells how."`
	Filter   filter.Config      `key:"filter" doc:"What customers' mail must pass before it is taken. doc/filter.md tells how."`
	Login    loginevents.Config `key:"login" doc:"How the node learns that a customer is online. The HTTP hook belongs to the API."`
	Delivery delivery.Config    `key:"delivery" doc:"How mail goes out: the pushes to customers' servers, and mail to the world."`
	Mailbox  mailbox.Config     `key:"mailbox" doc:"How customers collect their mail by POP3 and IMAP. doc/collect.md tells how."`
	Mirror   mirror.Config      `key:"mirror" doc:"MailMirror: encrypted copies of a domain's mail, to send it again. doc/mirror.md tells how."`
	Access   enforcer.Config    `key:"access" doc:"Customers' servers that relay for strangers: the test, and filters on dial-up lines. doc/access.md tells how."`
	Bounce   bounce.Config      `key:"bounce" doc:"Notifications to senders about what became of their mail (RFC 3464)."`
	API      api.Config         `key:"api" doc:"The HTTP API: the one door for commands, hooks, pages and metrics. The admin socket in the data directory is always there."`

	Portal portal.Config `key:"portal" doc:"Pages in the browser, at api.address, for operators and customers. doc/portal.md tells how."`

	DNSWatch dnswatch.Config `key:"dnswatch" doc:"The watch over the DNS of customers' domains, and its letters to them. In a cluster the leader's settings count. doc/dns.md tells how."`

	Events webhook.Config `key:"events" doc:"Accounts' feeds of events, and their webhooks. Give all nodes the same. doc/events.md tells how."`

	SignIn auth.Config `key:"signin" doc:"How customers log in with a name and a password. Passwords are set with \"bsmtpd account password\"."`

	Spool   Spool   `key:"spool" doc:"When queued mail is tried and how long it is kept. These settings belong to the cluster: the leader's are in force on every node."`
	History History `key:"history" doc:"What became of each attempt to send a customer mail, for the help desk: \"bsmtpd history search\"."`
	Quota   Quota   `key:"quota" doc:"How much an account may hold, mailbox and queue together, when the account itself says nothing. These settings belong to the cluster: the leader's are in force on every node."`

	warnings []string
}

// Warnings are what an operator should change although a server works with it.
func (c *Config) Warnings() []string { return c.warnings }

// configSchema is the form of Config; nothing changes it.
var configSchema = schemaOf(reflect.TypeFor[Config]())

// Check finds what is wrong between the sections; each checks itself.
func (c Config) Check() error {
	var bad checks
	bad.addresses("smtpd.listen", c.SMTPD.Listen, "api.address", c.API.Address, "node.cluster.listen", c.Node.Cluster.Listen)
	var own []string
	for _, a := range c.Relay.Listen {
		if !slices.Contains(c.SMTPD.Listen, a) { // one address may serve both
			own = append(own, a)
		}
	}
	bad.addresses("relay.listen", own, "api.address", c.API.Address, "node.cluster.listen", c.Node.Cluster.Listen)
	bad.addresses("relay.listen_tls", c.Relay.ListenTLS)
	for _, a := range c.Relay.ListenTLS {
		bad.when(slices.Contains(c.SMTPD.Listen, a) || slices.Contains(own, a), "relay.listen_tls", "%q is listened on without TLS; choose another port, or remove one", a)
	}
	taken := slices.Concat(c.SMTPD.Listen, own, c.Relay.ListenTLS)
	for _, at := range []struct {
		key  string
		list []string
	}{{"relay.odmr.listen", c.Relay.ODMR.Listen}, {"relay.odmr.listen_tls", c.Relay.ODMR.ListenTLS}} {
		bad.addresses(at.key, at.list, "api.address", c.API.Address, "node.cluster.listen", c.Node.Cluster.Listen)
		for _, a := range at.list {
			bad.when(slices.Contains(taken, a) && !strings.HasSuffix(a, ":0"), at.key, "%q is listened on for mail that comes in; choose another port", a)
		}
		taken = append(taken, at.list...)
	}
	for _, at := range c.Mailbox.Ports() {
		bad.when(at.TLSFirst && len(at.Addresses) > 0 && c.Mailbox.TLSCert == "" && c.SMTPD.TLSCert == "", "mailbox."+at.Key,
			"there is no certificate; set mailbox.tls_cert and tls_key, or those of smtpd")
		for _, a := range at.Addresses {
			bad.when(slices.Contains(taken, a) && !strings.HasSuffix(a, ":0"), "mailbox."+at.Key, "%q is listened on for something else; choose another port", a)
			taken = append(taken, a)
		}
	}
	return errors.Join(bad...)
}

// Relay is the settings of all that has a part in customers' outgoing mail.
type Relay struct {
	smtpd.RelayConfig
	outbound.Config
	monitor.PoolConfig
	Forwarding
	Pickup pickup.Config    `key:"pickup" doc:"Mail of programs on this machine: cron, PHP, and whoever calls sendmail."`
	ODMR   smtpd.ODMRConfig `key:"odmr" doc:"On-demand mail relay (RFC 2645): customers whose servers nobody can reach collect their mail by ATRN."`
}

// Forwarding gives the settings of package forward a name of their own among those of the relay.
type Forwarding = forward.Config

// Check implements the check of a section.
func (r Relay) Check() error {
	return errors.Join(
		r.RelayConfig.Check(),
		r.Config.Check(),
		r.PoolConfig.Check(),
		r.Pickup.Check(),
		r.Forwarding.Check(),
		r.ODMR.Check(),
		r.Pickup.Check(),
	)
}

// Node is the settings of the node as a whole.
type Node struct {
	Name            string        `key:"name" default:"node1" doc:"Name of this node; no other node of the cluster may have it, and it never changes."`
	DataDir         string        `key:"data_dir" path:"write" default:"data" doc:"Directory for everything the node keeps. It is made if it is not there; one that belongs to another node or cluster is refused."`
	User            string        `key:"user" default:"" doc:"The user, by name or number, that a server becomes which is started as root. It can still bind ports below 1024; its files must be that user's. Empty: it stays who it is."`
	Confine         Confine       `key:"confine" doc:"What the node gives up once it has started: rights, files and system calls. doc/confinement.md tells how."`
	Hostname        string        `key:"hostname" default:"" doc:"Full name that the node gives in greetings and headers. Empty: what the system calls itself."`
	ProviderDomains []mail.Domain `key:"provider_domains" default:"" doc:"The provider's own mail domains: mail to LOGIN@DOMAIN goes to the account's mailbox. Empty: logins and aliases are no addresses, and mailboxes get mail only by domains that are boxes."`
	StopTimeout     time.Duration `key:"stop_timeout" default:"30s" doc:"How long the node waits, when it stops, for each of its parts in turn: what takes mail and logins in (smtpd.stop_timeout), then pushes (delivery.stop_timeout), then the API. What has not ended by then is left behind, so let it be the longest of the three."`
	Log             Log           `key:"log" doc:"The log on standard error: one line for each event in a message's life, with its ID."`
	LowSpace        LowSpace      `key:"low_space" doc:"What to do when the file system of the data directory fills up. Below the soft mark new mail is refused with 452 4.3.1, and what is queued still goes out; below the hard mark the node refuses mail with 421, is not ready, and pauses pushes."`
	Cluster         Cluster       `key:"cluster" doc:"The other nodes. Without listen the node is alone, and has no port for others."`
	Raft            Raft          `key:"raft" doc:"The replicated log."`
	Store           Store         `key:"store" doc:"The database of the spool."`
	Encryption      Encryption    `key:"encryption" doc:"Encryption at rest of this node's mail, rows and backups. doc/encryption.md tells how."`
	GCPercent       int           `key:"gc_percent" default:"75" doc:"How much garbage may lie in memory before it is collected, as a percentage of the memory in use, though 16 MiB always may, and some 100 while mail comes at hundreds of MiB a second: less takes less memory and more of the processors. GOGC in the environment wins; GOMEMLIMIT holds beside it."`
}

// Log is how the log is written.
type Log struct {
	Level  string `key:"level" default:"info" reload:"yes" doc:"Least level that is written: debug, info, warn or error."`
	Format string `key:"format" default:"text" doc:"Form of a line: text (key=value) or json."`
}

// LowSpace is the watermarks of the data directory's file system.
type LowSpace struct {
	SoftBytes  mail.Size     `key:"soft_bytes" default:"1GiB" reload:"yes" doc:"Free bytes below which new mail is refused. 0: never."`
	HardBytes  mail.Size     `key:"hard_bytes" default:"256MiB" reload:"yes" doc:"Free bytes below which the node stops working on mail. At least 128MiB, because the log takes its room 64 MiB at a time. 0: never."`
	SoftInodes int64         `key:"soft_inodes" default:"2000" reload:"yes" doc:"Free inodes below which new mail is refused. 0: never. Ignored where the file system does not count them."`
	HardInodes int64         `key:"hard_inodes" default:"500" reload:"yes" doc:"Free inodes below which the node stops working on mail. 0: never."`
	CheckEvery time.Duration `key:"check_every" default:"2s" reload:"yes" doc:"How often the free space is looked at."`
}

// Cluster is how this node takes part in a cluster of several.
type Cluster struct {
	Listen    string        `key:"listen" default:"" doc:"HOST:PORT on which the other nodes reach this one: one port for the log, for calls and for nodes that join, with TLS and certificates of the cluster's own. Empty: the node is alone."`
	Advertise string        `key:"advertise" default:"" doc:"HOST:PORT that the other nodes are told, where it differs from listen: a name, or an address outside of a container. Empty: listen."`
	Site      string        `key:"site" default:"" doc:"Where the node stands, in words of your own, for lists: the name of a room or a data centre."`
	Learner   bool          `key:"learner" doc:"The node has every row and may do all work, but has no vote: neither its loss nor a slow line to it holds the others up. Changed by a restart."`
	Election  time.Duration `key:"election" default:"750ms" doc:"How long a node of a cluster that hears of no leader waits before it stands for election, once to twice this time. Several times the round trip between the two nodes that are farthest apart, and the same on all nodes."`
}

// Reached is the address that the other nodes are told.
func (c Cluster) Reached() string { return cmp.Or(c.Advertise, c.Listen) }

func (c Cluster) check(bad *checks) {
	if c.Listen != "" {
		_, port, err := net.SplitHostPort(c.Listen)
		_, perr := strconv.ParseUint(port, 10, 16)
		bad.when(err != nil || perr != nil, "cluster.listen", "%q is not allowed; use HOST:PORT", c.Listen)
	}
	switch {
	case c.Advertise != "":
		bad.when(c.Listen == "", "cluster.advertise", "%q is told to nobody while cluster.listen is empty; set that, too", c.Advertise)
		if err := pki.CheckAddress(c.Advertise); err != nil {
			bad.when(true, "cluster.advertise", "%s", err)
		}
	case c.Listen != "":
		if err := pki.CheckAddress(c.Listen); err != nil {
			bad.when(true, "cluster.advertise", "must be set, because the other nodes cannot be told listen: %s", err)
		}
	}
	if err := membership.CheckSite(c.Site); err != nil {
		bad.when(true, "cluster.site", "%q is not allowed; use at most %d bytes of text in one line", c.Site, membership.MaxSite)
	}
	bad.between("cluster.election", c.Election, 50*time.Millisecond, time.Hour)
}

// Raft is the settings of the replicated log.
type Raft struct {
	ApplyTimeout  time.Duration `key:"apply_timeout" default:"10s" doc:"How long a change may wait for a majority. Past it the client is told to try again: 451 4.3.0."`
	Heartbeat     time.Duration `key:"heartbeat" default:"50ms" doc:"How long a node that hears of no leader waits before it stands for election, once to twice this time. A node that is the only one needs no longer: it leads so soon after its start."`
	SnapshotBytes mail.Size     `key:"snapshot_bytes" default:"256MiB" doc:"Bytes of log after which the state is written to the database, so that the log before it may be cut; also about what is replayed after a restart."`
	KeepBytes     mail.Size     `key:"keep_bytes" default:"1GiB" doc:"How much of the log is kept, and at most an eighth of the file system. Mail stands in the log and is written to the database only if it is still queued when its part of the log is cut. When space is short, no more is kept than a restart needs."`
	KeepTime      time.Duration `key:"keep_time" default:"4h" doc:"While any domain has a mirror, no part of the log is kept for longer, since it has delivered mail in clear. A node that is away for more than half of this is then sent all rows."`
}

// Store is the settings of the database.
type Store struct {
	CacheSize    mail.Size `key:"cache_size" default:"64MiB" doc:"Memory for blocks that were read."`
	MemtableSize mail.Size `key:"memtable_size" default:"8MiB" doc:"Memory for each of the at most four tables of changes that are not written yet."`
}

// minHardBytes leaves room for a segment of the log and what is in flight when
// mail is stopped.
const minHardBytes = mail.Size(128 << 20)

// Check implements the check of a section.
func (n Node) Check() error {
	var bad checks
	bad.when(pki.CheckNode(n.Name) != nil, "name", "%q is not allowed; use 1 to 63 letters, digits, and - _ . but not as the first", n.Name)
	bad.when(n.DataDir == "", "data_dir", "must not be empty; name a directory")
	if n.Hostname != "" {
		bad.domain("hostname", n.Hostname)
	}
	for i, d := range n.ProviderDomains {
		bad.domain(fmt.Sprintf("provider_domains[%d]", i), string(d))
	}
	n.Confine.check(&bad)
	bad.between("stop_timeout", n.StopTimeout, time.Second, time.Hour)
	switch n.Log.Level {
	case "debug", "info", "warn", "error":
	default:
		bad.when(true, "log.level", "%q is not allowed; use debug, info, warn or error", n.Log.Level)
	}
	bad.when(n.Log.Format != "text" && n.Log.Format != "json", "log.format", "%q is not allowed; use text or json", n.Log.Format)
	bad.when(n.LowSpace.HardBytes > n.LowSpace.SoftBytes, "low_space.hard_bytes",
		"%s is above soft_bytes, %s; use the same or less", n.LowSpace.HardBytes, n.LowSpace.SoftBytes)
	bad.when(n.LowSpace.HardBytes > 0 && n.LowSpace.HardBytes < minHardBytes, "low_space.hard_bytes",
		"%s is too little; the log takes its room 64 MiB at a time: use %s or more, or 0 for never", n.LowSpace.HardBytes, minHardBytes)
	bad.when(n.LowSpace.SoftInodes < 0, "low_space.soft_inodes", "%d is not allowed; use 0 or more", n.LowSpace.SoftInodes)
	bad.when(n.LowSpace.HardInodes < 0, "low_space.hard_inodes", "%d is not allowed; use 0 or more", n.LowSpace.HardInodes)
	bad.when(n.LowSpace.HardInodes > n.LowSpace.SoftInodes, "low_space.hard_inodes",
		"%d is above soft_inodes, %d; use the same or less", n.LowSpace.HardInodes, n.LowSpace.SoftInodes)
	bad.between("low_space.check_every", n.LowSpace.CheckEvery, 100*time.Millisecond, time.Minute)
	n.Cluster.check(&bad)
	n.Encryption.check(&bad)
	bad.between("raft.apply_timeout", n.Raft.ApplyTimeout, time.Second, 5*time.Minute)
	bad.between("raft.heartbeat", n.Raft.Heartbeat, 10*time.Millisecond, time.Hour)
	bad.sizeBetween("raft.snapshot_bytes", n.Raft.SnapshotBytes, 1<<20, 1<<40)
	bad.sizeBetween("raft.keep_bytes", n.Raft.KeepBytes, 256<<10, 64<<30)
	bad.between("raft.keep_time", n.Raft.KeepTime, time.Minute, 30*24*time.Hour)
	bad.sizeBetween("store.cache_size", n.Store.CacheSize, 1<<20, 1<<40)
	bad.sizeBetween("store.memtable_size", n.Store.MemtableSize, 1<<20, 1<<30)
	bad.when(n.GCPercent < 10 || n.GCPercent > 1000, "gc_percent", "%d is not allowed; use 10 to 1000", n.GCPercent)
	return errors.Join(bad...)
}

// Spool is spool.Settings as the file writes it.
type Spool struct {
	Retry         time.Duration `key:"retry" default:"20m" reload:"yes" doc:"An account with queued mail is tried this long after a failed attempt."`
	Sweep         time.Duration `key:"sweep" default:"4h" reload:"yes" doc:"Every queue with mail is looked at this often, whatever its timer says, so that nothing is forgotten."`
	LoginWindow   time.Duration `key:"login_window" default:"20m" reload:"yes" doc:"A login starts at most one attempt per account in this time; a login within it is recorded only. 0: every login starts one."`
	OutRetryFirst time.Duration `key:"out_retry_first" default:"5m" reload:"yes" doc:"Mail to the world is tried again after this; each failed attempt doubles it."`
	OutRetryMax   time.Duration `key:"out_retry_max" default:"4h" reload:"yes" doc:"The doubled time never grows above this."`
	OutLife       time.Duration `key:"out_life" default:"5d" reload:"yes" doc:"Mail to the world that cannot be delivered for this long goes back to its sender. Customers' mail has no such end."`
	StageLife     time.Duration `key:"stage_life" default:"1h" reload:"yes" doc:"A body whose message was never finished, because a node died, is dropped after this."`
	TrashLife     time.Duration `key:"trash_life" default:"72h" reload:"yes" doc:"How long removed and bounced mail, mail that customers have deleted, and the DKIM keys, forwards and mirror of a removed domain can be restored. 0: they are destroyed at once."`
}

// History is how long the past is told.
type History struct {
	Life time.Duration `key:"life" default:"30d" reload:"yes" doc:"An attempt, and what became of it, is kept this long. In a cluster the leader's setting counts."`
}

// Check implements the check of a section.
func (h History) Check() error {
	var bad checks
	bad.between("life", h.Life, time.Hour, 10*365*24*time.Hour)
	return errors.Join(bad...)
}

// Settings are the values as the spool takes them.
func (s Spool) Settings() spool.Settings {
	return spool.Settings{
		Retry: s.Retry, SweepEvery: s.Sweep, LoginWindow: s.LoginWindow,
		OutRetryFirst: s.OutRetryFirst, OutRetryMax: s.OutRetryMax, OutLife: s.OutLife,
		StageLife: s.StageLife, TrashLife: s.TrashLife,
	}
}

// Check implements the check of a section.
func (s Spool) Check() error {
	const day = 24 * time.Hour
	var bad checks
	bad.between("retry", s.Retry, time.Second, 7*day)
	bad.between("sweep", s.Sweep, time.Minute, 7*day)
	bad.between("login_window", s.LoginWindow, 0, 7*day)
	bad.between("out_retry_first", s.OutRetryFirst, time.Second, day)
	bad.between("out_retry_max", s.OutRetryMax, s.OutRetryFirst, 7*day)
	bad.between("out_life", s.OutLife, time.Minute, 365*day)
	bad.between("stage_life", s.StageLife, time.Minute, 7*day)
	bad.between("trash_life", s.TrashLife, 0, 365*day)
	return errors.Join(bad...)
}

// Quota is the quotas of directory.Limits as the file writes them.
type Quota struct {
	Default  mail.Size `key:"default" default:"20MiB" reload:"yes" doc:"Quota of an account."`
	Filtered mail.Size `key:"filtered" default:"1GiB" reload:"yes" doc:"Quota of an account with the spam filter on."`
}

// Limits are the values as the directory takes them; login.session_life, which
// stands beside them there, is not among them.
func (q Quota) Limits() directory.Limits {
	return directory.Limits{Quota: int64(q.Default), QuotaFiltered: int64(q.Filtered)}
}

// Check implements the check of a section.
func (q Quota) Check() error {
	var bad checks
	bad.sizeBetween("default", q.Default, 1, 1<<50)
	bad.sizeBetween("filtered", q.Filtered, 1, 1<<50)
	return errors.Join(bad...)
}
