package manual

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// knownPrograms lists what an sh block may run. Without it, a misspelled name would escape the other checks.
var knownPrograms = strings.Fields(`
	api bench bsmtpd curl go journalctl make peers.sh systemctl
	awk cat cd chgrp chmod chown cp cut echo getent grep install ln mkdir mv printf read rm sed sh sha256sum shift
	tee tr umask
	apt apt-get dpkg git ip mysql nft nsupdate openssl psql rsync
	freeradius postconf postfix postmap postqueue radclient smtp-sink swaks`)

func checkPrograms(b Block) error {
	commands, err := b.parseShell()
	for _, c := range commands {
		if !slices.Contains(knownPrograms, path.Base(c.Program)) {
			err = errors.Join(err, fmt.Errorf("unknown program %s; try the command, and add it to knownPrograms", c.Program))
		}
	}
	return err
}

// exists reports whether a file of the repository matches the pattern, for each alternative in braces.
func exists(pattern string) bool {
	if before, rest, ok := strings.Cut(pattern, "{"); ok {
		list, after, _ := strings.Cut(rest, "}")
		return !slices.ContainsFunc(strings.Split(list, ","), func(s string) bool { return !exists(before + s + after) })
	}
	found, _ := filepath.Glob(filepath.Join(root, pattern)) // a malformed pattern matches nothing
	return len(found) > 0
}

// contents returns the concatenated files below dir that have the extension.
func contents(t *testing.T, dir, extension string) string {
	var all strings.Builder
	for _, text := range Files(t, filepath.Join(root, dir), extension) {
		all.WriteString(text)
	}
	return all.String()
}

func TestMakeTargetsAndVariablesExist(t *testing.T) {
	makefile := readFile(t, "Makefile")
	targets := strings.Fields(strings.Join(matches(regexp.MustCompile(`(?m)^([a-z][a-z -]*):`), makefile), " "))
	variables := matches(regexp.MustCompile(`\$[({]?(\w+)`), makefile+contents(t, ".", ".sh"))
	variables = append(variables, "CGO_ENABLED", "GOARCH", "GOOS") // read by the go command
	for _, c := range Commands(t, root, "make") {
		for _, arg := range c.Args {
			if name, _, ok := strings.Cut(arg, "="); ok {
				c.Variables = append(c.Variables, name)
			} else if !strings.HasPrefix(arg, "-") && !slices.Contains(targets, arg) {
				t.Errorf("%s: the Makefile has no target %s", c, arg)
			}
		}
		for _, name := range c.Variables {
			if !slices.Contains(variables, name) && !strings.HasPrefix(name, "BSMTPD_") { // node/config checks these
				t.Errorf("%s: neither the Makefile nor a script reads %s", c, name)
			}
		}
	}
}

func TestGoCommandsNamePackagesAndTestsThatExist(t *testing.T) {
	testName := regexp.MustCompile(`func ((?:Test|Fuzz)\w+)`)
	for _, c := range Commands(t, root, "go") {
		dir := ""
		for i, arg := range c.Args {
			switch {
			case strings.HasPrefix(arg, "./"):
				if dir = strings.TrimSuffix(arg, "/..."); dir != "./pkg" && !HasPlaceholder(dir) && !exists(dir) {
					t.Errorf("%s: there is no package %s", c, arg)
				}
			case dir != "" && exists(dir) && c.Args[i-1] == "-run" && !HasPlaceholder(arg):
				pattern, err := regexp.Compile(strings.Split(arg, "/")[0])
				if err != nil || !slices.ContainsFunc(matches(testName, contents(t, dir, ".go")), pattern.MatchString) {
					t.Errorf("%s: no test matches %s", c, arg)
				}
			}
		}
	}
}

func TestSystemdUnitsExist(t *testing.T) {
	verbs := strings.Fields("cat daemon-reload disable edit enable is-active mask reload restart start status stop")
	otherUnits := strings.Fields("clamav-daemon dovecot freeradius nginx postfix prometheus rspamd")
	for _, c := range Commands(t, root, "systemctl", "journalctl") {
		var units []string
		if c.Program == "systemctl" {
			words := slices.DeleteFunc(slices.Clone(c.Args), func(arg string) bool { return strings.HasPrefix(arg, "-") })
			if len(words) == 0 || !slices.Contains(verbs, words[0]) {
				t.Errorf("%s: the verb is not one of %v", c, verbs)
				continue
			}
			units = words[1:]
		} else if i := slices.Index(c.Args, "-u"); i >= 0 && i+1 < len(c.Args) {
			units = c.Args[i+1 : i+2]
		}
		for _, unit := range units {
			name, kind, _ := strings.Cut(unit, ".")
			if !slices.Contains(otherUnits, name) && !exists("deploy/"+name+"."+cmp.Or(kind, "service")) {
				t.Errorf("%s: the unit %s is neither in deploy nor one of %v", c, unit, otherUnits)
			}
		}
	}
}

// Code names a file by its path in the repository or in the installed manual. A directory may be in a variable that an
// earlier block of the page has set.
func TestCodeNamesFilesThatExist(t *testing.T) {
	file := regexp.MustCompile(`(?:^|[\s="]|/share/doc/bsmtpd/)((?:deploy|doc|test)/[\w./*{},-]*)`)
	directoryVariable := regexp.MustCompile(`\b(\w+)=([\w./-]+)`)
	inOtherProjects := []string{"test/functional/messages"}
	variables := map[string][]string{} // by page: pairs of a reference and its value
	for _, b := range Code(t, root) {
		if b.Language != "sh" && !b.Inline {
			continue
		}
		for _, m := range directoryVariable.FindAllStringSubmatch(b.Text, -1) {
			variables[b.Page] = slices.Insert(variables[b.Page], 0, "$"+m[1]+"/", m[2]+"/")
		}
		for _, name := range matches(file, strings.NewReplacer(variables[b.Page]...).Replace(b.Text)) {
			if !exists(name) && !exists(path.Join(path.Dir(b.Page), name)) && !slices.Contains(inOtherProjects, name) {
				t.Errorf("%s names %s, which does not exist", b.Position(), name)
			}
		}
	}
}
