package config

import (
	"fmt"
	"path/filepath"
	"reflect"

	"bsmtpd/host"
)

// Confine is what the node gives up when it has started.
type Confine struct {
	Privileges string   `key:"privileges" default:"auto" doc:"Drop unneeded capabilities: auto (as far as possible), require (refuse to start if that fails, or if running as root without node.user) or off."`
	Landlock   string   `key:"landlock" default:"auto" doc:"Use Landlock to restrict file access to configured paths and a few system files: auto (if the kernel supports it), require (refuse to start otherwise) or off."`
	Seccomp    string   `key:"seccomp" default:"auto" doc:"Use seccomp to block unneeded system calls: auto (if supported), require (refuse to start otherwise) or off."`
	Read       []string `key:"read" path:"read" default:"" doc:"Additional directory trees that the server can read. Use this for files that a later reload will refer to, or for the parent of a directory that gets replaced."`
	Write      []string `key:"write" path:"write" default:"" doc:"Additional directories that the server can write to."`
}

func (c Confine) check(bad *checks) {
	for _, part := range [][2]string{{"privileges", c.Privileges}, {"landlock", c.Landlock}, {"seccomp", c.Seccomp}} {
		bad.when(part[1] != "auto" && part[1] != "require" && part[1] != "off", "confine."+part[0], "invalid value %q; use auto, require or off", part[1])
	}
}

// Use is what the node does where a setting points: the value of the tag path.
type Use string

// A key whose name is that of a path has one of these.
const (
	Reads  Use = "read"  // a file, which may be replaced while the node runs, or a folder
	Writes Use = "write" // a folder of its own
	Takes  Use = "drop"  // a folder into which others put things
	noUse  Use = "no"    // nothing, once it has started
)

// Path is a file or folder that a setting names.
type Path struct {
	Key, Name string
	Use       Use
	live      bool // a reload takes it over
}

// Paths are all that a running node needs by its settings. It sees no others.
func (c *Config) Paths() []Path {
	all := configSchema.paths("", reflect.ValueOf(c).Elem(), false)
	for i, p := range all {
		if p.Key == "login.files.dir" && !filepath.IsAbs(p.Name) {
			all[i].Name = filepath.Join(c.Node.DataDir, p.Name)
		}
	}
	return all
}

func (s *schema) paths(prefix string, v reflect.Value, live bool) (out []Path) {
	for _, sec := range s.sections {
		for _, k := range sec.keys {
			at := v.FieldByIndex(k.index)
			add := func(name reflect.Value) {
				if name.String() != "" {
					out = append(out, Path{prefix + k.path, name.String(), k.use, live || k.reload})
				}
			}
			switch {
			case k.element != nil:
				for i := range at.Len() {
					out = append(out, k.element.paths(fmt.Sprintf("%s%s[%d].", prefix, k.path, i), at.Index(i), live || k.reload)...)
				}
			case k.use == "" || k.use == noUse:
			case at.Kind() == reflect.Slice:
				for i := range at.Len() {
					add(at.Index(i))
				}
			default:
				add(at)
			}
		}
	}
	return out
}

// outside is a host.ErrOutsideSandbox if a reload would take over a path that the node does not see.
func (c *Config) outside(files host.FS) error {
	for _, p := range c.Paths() {
		if !p.live {
			continue
		}
		if err := host.CheckSandboxAccess(files, p.Name); err != nil {
			return fmt.Errorf("%s: %w", p.Key, err)
		}
	}
	return nil
}

// Unseen tells of the paths that the node has lost sight of: a folder was replaced, or a link leads elsewhere.
func (c *Config) Unseen(files host.FS) (out []string) {
	for _, p := range c.Paths() {
		if err := host.CheckSandboxAccess(files, p.Name); err != nil {
			out = append(out, fmt.Sprintf("%s: %v", p.Key, err))
		}
	}
	return out
}
