package sandbox

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const ownProgram = "/proc/self/exe"

// view is what a node sees of the files. Nothing in it but named is a link, and all of it exists.
//
// Landlock holds on to a file and not to its name, so what is replaced while the node runs is
// seen only by the folder around it.
type view struct {
	read, write, drop []string
	run               []string // for cells: this program and, if it has some, its libraries

	named []string // what the plan names, as it does: all of it must still be seen
}

// systemFiles are those of the system that are read while a node runs, and may lead elsewhere.
// They bring all of /etc, where they are replaced by rename.
func systemFiles() []string {
	return []string{"/etc/resolv.conf", "/etc/hosts", "/etc/nsswitch.conf", "/etc/passwd", "/etc/group"}
}

// systemFolders are read if they are there.
func systemFolders() []string {
	return []string{
		"/etc", "/proc", "/sys/fs/cgroup", "/sys/kernel/mm/transparent_hugepage", "/sys/devices/system/cpu", "/dev/null", "/dev/urandom", // runtimes and metrics
		"/usr/share/zoneinfo", "/usr/share/lib/zoneinfo", "/usr/lib/locale/TZ", os.Getenv("ZONEINFO"), // portal.zone
		"/run/systemd/resolve", "/run/resolvconf", "/run/NetworkManager", // where resolv.conf may come to lead
		"/run/systemd/userdb", "/var/lib/sss/mc", "/var/lib/extrausers", // whose a file of local mail is
	}
}

func viewOf(p Plan) (v view) {
	v.named, v.read = slices.Concat(p.Read, p.Write, p.Drop), existing(systemFolders())
	for _, name := range append(systemFiles(), p.Read...) {
		v.read = append(v.read, around(name)...)
	}
	v.write, v.drop = existing(p.Write), existing(p.Drop)
	for _, dir := range slices.Clone(v.write) {
		v.write = append(v.write, linkedFrom(dir)...)
	}
	v.run = append(libraries(), ownProgram)
	return v
}

// told is what an operator is told of it.
func (v view) told() (reads, writes []string) {
	return outermost(slices.Concat(v.read, existing(v.run))), outermost(slices.Concat(v.write, v.drop))
}

// outermost sorts names, and leaves out those that are below others.
func outermost(names []string) (out []string) {
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if !slices.ContainsFunc(out, func(dir string) bool { return strings.HasPrefix(name, dir+"/") }) {
			out = append(out, name)
		}
	}
	return out
}

// resolved is a whole name without links; empty: there is no such file.
func resolved(name string) string {
	if name == "" {
		return ""
	}
	real, err := filepath.EvalSymlinks(whole(name))
	if err != nil {
		return ""
	}
	return real
}

// whole is filepath.Abs, but leaves ".." for the system to follow: behind a link it leads elsewhere.
func whole(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	here, _ := os.Getwd()
	return here + "/" + name
}

func existing(names []string) (out []string) {
	for _, name := range names {
		if real := resolved(name); real != "" {
			out = append(out, real)
		}
	}
	return out
}

func isFolder(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.IsDir()
}

// linkedFrom is where the links in a folder lead: somebody has moved the log to another disk.
// A confined node cannot make a link there, and so widen what it sees after its next start.
func linkedFrom(dir string) (out []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.Type()&fs.ModeSymlink != 0 {
			out = append(out, filepath.Join(dir, e.Name()))
		}
	}
	return existing(out)
}

// maxLinks are followed in one name, as by Linux.
const maxLinks = 40

// around gives the folders in which the next file of this name will stand: its own, that of each
// link that leads to it (certbot's live and archive), and the one that holds a folder to which a link
// on the way leads (Kubernetes' ..data, or current → v1). For a folder it is that folder. The root is
// never among them, for that would be everything.
func around(name string) (out []string) {
	if isFolder(name) {
		return existing([]string{name})
	}
	at, rest := "/", strings.Split(whole(name), "/")
	for links := 0; len(rest) > 0 && links < maxLinks; {
		next := filepath.Join(at, rest[0])
		rest = rest[1:]
		to, err := os.Readlink(next)
		if err != nil {
			if len(rest) == 0 || !isFolder(next) { // the file, or the first of what is still to come
				break
			}
			at = next
			continue
		}
		links++
		if len(rest) == 0 {
			out = append(out, at)
		} else if real := resolved(next); real != "" {
			out = append(out, filepath.Dir(real))
		}
		if rest = append(strings.Split(to, "/"), rest...); filepath.IsAbs(to) {
			at = "/"
		}
	}
	if out = append(out, at); at == "/" {
		out = append(out, existing([]string{name})...)
	}
	return slices.DeleteFunc(out, func(dir string) bool { return dir == "/" })
}

// libraries are the folders of those that this process has loaded. An upgrade of the system puts
// new ones there, and the next cell needs them.
func libraries() (out []string) {
	maps, _ := os.ReadFile("/proc/self/maps")
	for line := range strings.Lines(string(maps)) {
		if i := strings.IndexByte(line, '/'); i >= 0 && strings.Contains(filepath.Base(line[i:]), ".so") {
			out = append(out, filepath.Dir(line[i:]))
		}
	}
	return existing(outermost(out))
}
