package postfix

import (
	"errors"
	"io/fs"
	"path"
	"strings"
)

// Service is a delivery transport in master.cf.
type Service struct {
	Command string            // the Postfix daemon, such as smtp, lmtp or pipe
	Options map[string]string // its -o overrides, unexpanded
}

// Service returns the transport with the given name. Command is empty if there is none.
func (c *Config) Service(name string) Service { return c.services[name] }

// loadServices reads master.cf. The standard transports exist even if the file does not.
func (c *Config) loadServices() error {
	c.services = map[string]Service{"relay": {Command: "smtp"}, "retry": {Command: "error"}}
	for _, name := range []string{"smtp", "lmtp", "local", "virtual", "error", "discard"} {
		c.services[name] = Service{Command: name}
	}
	file := path.Join(c.dir, "master.cf")
	lines, err := readLines(c.fs, file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	const commandField = 7 // see master(5)
	for _, l := range lines {
		fields := strings.Fields(l.text)
		if len(fields) <= commandField {
			continue
		}
		s := Service{Command: fields[commandField], Options: map[string]string{}}
		for i := commandField + 1; i < len(fields)-1; i++ {
			if fields[i] == "-o" {
				name, value, _ := strings.Cut(fields[i+1], "=")
				s.Options[name] = value
			}
		}
		switch {
		case fields[1] == "unix":
			c.services[fields[0]] = s
		case len(s.Options) > 0:
			c.Notef(Position{file, l.number}, "the -o options of listener %s are not translated", fields[0])
		}
	}
	return err
}
