package sandbox

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const selfExe = "/proc/self/exe"

// pathSet is what a node sees of the files. Nothing in it but named is a link, and all of it exists.
//
// Landlock holds on to a file and not to its name, so what is replaced while the node runs is
// seen only by the folder around it.
type pathSet struct {
	read, write, drop []string
	exec              []string // for cells: this program and, if it has some, its libraries

	configured []string // what the plan names, as it does: all of it must still be seen
}

// systemFiles are those of the system that are read while a node runs, and may lead elsewhere.
// They bring all of /etc, where they are replaced by rename.
func systemFiles() []string {
	return []string{"/etc/resolv.conf", "/etc/hosts", "/etc/nsswitch.conf", "/etc/passwd", "/etc/group"}
}

// systemDirs are read if they are there.
func systemDirs() []string {
	return []string{
		"/etc", "/proc", "/sys/fs/cgroup", "/sys/kernel/mm/transparent_hugepage", "/sys/devices/system/cpu", "/dev/null", "/dev/urandom", // runtimes and metrics
		"/usr/share/zoneinfo", "/usr/share/lib/zoneinfo", "/usr/lib/locale/TZ", os.Getenv("ZONEINFO"), // portal.zone
		"/run/systemd/resolve", "/run/resolvconf", "/run/NetworkManager", // where resolv.conf may come to lead
		"/run/systemd/userdb", "/var/lib/sss/mc", "/var/lib/extrausers", // whose a file of local mail is
	}
}

func allowedPaths(p Policy) (v pathSet) {
	v.configured, v.read = slices.Concat(p.ReadPaths, p.WriteDirs, p.DropDirs), existingPaths(systemDirs())
	for _, name := range append(systemFiles(), p.ReadPaths...) {
		v.read = append(v.read, containingDirs(name)...)
	}
	v.write, v.drop = existingPaths(p.WriteDirs), existingPaths(p.DropDirs)
	for _, dir := range slices.Clone(v.write) {
		v.write = append(v.write, symlinkTargets(dir)...)
	}
	v.exec = append(libraryDirs(), selfExe)
	return v
}

// summary is what an operator is told of it.
func (v pathSet) summary() (reads, writes []string) {
	return outermostPaths(slices.Concat(v.read, existingPaths(v.exec))), outermostPaths(slices.Concat(v.write, v.drop))
}

// outermostPaths sorts names, and leaves out those that are below others.
func outermostPaths(names []string) (out []string) {
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if !slices.ContainsFunc(out, func(dir string) bool { return strings.HasPrefix(name, dir+"/") }) {
			out = append(out, name)
		}
	}
	return out
}

// realPath is a whole name without links; empty: there is no such file.
func realPath(name string) string {
	if name == "" {
		return ""
	}
	resolved, err := filepath.EvalSymlinks(absPath(name))
	if err != nil {
		return ""
	}
	return resolved
}

// absPath is filepath.Abs, but leaves ".." for the system to follow: behind a link it leads elsewhere.
func absPath(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	cwd, _ := os.Getwd()
	return cwd + "/" + name
}

func existingPaths(names []string) (out []string) {
	for _, name := range names {
		if resolved := realPath(name); resolved != "" {
			out = append(out, resolved)
		}
	}
	return out
}

func isDir(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.IsDir()
}

// symlinkTargets is where the links in a folder lead: somebody has moved the log to another disk.
// A confined node cannot make a link there, and so widen what it sees after its next start.
func symlinkTargets(dir string) (out []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.Type()&fs.ModeSymlink != 0 {
			out = append(out, filepath.Join(dir, e.Name()))
		}
	}
	return existingPaths(out)
}

// maxSymlinks are followed in one name, as by Linux.
const maxSymlinks = 40

// containingDirs gives the folders in which the next file of this name will stand: its own, that of each
// link that leads to it (certbot's live and archive), and the one that holds a folder to which a link
// on the way leads (Kubernetes' ..data, or current → v1). For a folder it is that folder. The root is
// never among them, for that would be everything.
func containingDirs(name string) (out []string) {
	if isDir(name) {
		return existingPaths([]string{name})
	}
	cur, rest := "/", strings.Split(absPath(name), "/")
	for links := 0; len(rest) > 0 && links < maxSymlinks; {
		next := filepath.Join(cur, rest[0])
		rest = rest[1:]
		target, err := os.Readlink(next)
		if err != nil {
			if len(rest) == 0 || !isDir(next) { // the file, or the first of what is still to come
				break
			}
			cur = next
			continue
		}
		links++
		if len(rest) == 0 {
			out = append(out, cur)
		} else if resolved := realPath(next); resolved != "" {
			out = append(out, filepath.Dir(resolved))
		}
		if rest = append(strings.Split(target, "/"), rest...); filepath.IsAbs(target) {
			cur = "/"
		}
	}
	if out = append(out, cur); cur == "/" {
		out = append(out, existingPaths([]string{name})...)
	}
	return slices.DeleteFunc(out, func(dir string) bool { return dir == "/" })
}

// libraryDirs are the folders of those that this process has loaded. An upgrade of the system puts
// new ones there, and the next cell needs them.
func libraryDirs() (out []string) {
	maps, _ := os.ReadFile("/proc/self/maps")
	for line := range strings.Lines(string(maps)) {
		if i := strings.IndexByte(line, '/'); i >= 0 && strings.Contains(filepath.Base(line[i:]), ".so") {
			out = append(out, filepath.Dir(line[i:]))
		}
	}
	return existingPaths(outermostPaths(out))
}
