package sandbox

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const selfExe = "/proc/self/exe"

// pathSet lists the paths that a node may access. Except for configured, the paths exist and have their symbolic
// links resolved.
//
// A Landlock rule applies to a file, not to its name. A file that is replaced at run time therefore stays
// accessible only through a rule for its directory.
type pathSet struct {
	read, write, drop []string
	exec              []string // this program and any shared libraries, for starting workers

	configured []string // paths as written in the Policy; all must stay accessible
}

// systemFiles returns the system files that a node reads at run time, which may be symbolic links. They are
// replaced by rename, so all of /etc must be readable.
func systemFiles() []string {
	return []string{"/etc/resolv.conf", "/etc/hosts", "/etc/nsswitch.conf", "/etc/passwd", "/etc/group"}
}

// systemDirs returns the system paths that stay readable if they exist.
func systemDirs() []string {
	return []string{
		"/etc", "/proc", "/sys/fs/cgroup", "/sys/kernel/mm/transparent_hugepage", "/sys/devices/system/cpu", "/dev/null", "/dev/urandom", // runtimes and metrics
		"/usr/share/zoneinfo", "/usr/share/lib/zoneinfo", "/usr/lib/locale/TZ", os.Getenv("ZONEINFO"), // for the portal.time_zone setting
		"/run/systemd/resolve", "/run/resolvconf", "/run/NetworkManager", // possible link targets of resolv.conf
		"/run/systemd/userdb", "/var/lib/sss/mc", "/var/lib/extrausers", // for looking up the owners of local mail files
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

// summary returns the readable and writable paths to show to the operator.
func (v pathSet) summary() (reads, writes []string) {
	return outermostPaths(slices.Concat(v.read, existingPaths(v.exec))), outermostPaths(slices.Concat(v.write, v.drop))
}

// outermostPaths returns names sorted, without duplicates and without paths that are inside another one.
func outermostPaths(names []string) (out []string) {
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		if !slices.ContainsFunc(out, func(dir string) bool { return strings.HasPrefix(name, dir+"/") }) {
			out = append(out, name)
		}
	}
	return out
}

// realPath returns the absolute path of name with symbolic links resolved, or "" if the file does not exist.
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

// absPath is like filepath.Abs but keeps "..", which cannot be removed lexically after a symbolic link.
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

// symlinkTargets returns the targets of the symbolic links in dir. An operator may use one to move the Raft log to
// another disk. A sandboxed node cannot create such links, so it cannot widen its own access for the next start.
func symlinkTargets(dir string) (out []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.Type()&fs.ModeSymlink != 0 {
			out = append(out, filepath.Join(dir, e.Name()))
		}
	}
	return existingPaths(out)
}

// maxSymlinks is the number of symbolic links followed in one path, as on Linux.
const maxSymlinks = 40

// containingDirs returns the directories in which a replacement for the file name may appear:
//   - the file's own directory;
//   - the directory of each symbolic link to the file (certbot's live and archive);
//   - the parent of each directory that a link in the path points to (Kubernetes' ..data, or current → v1).
//
// If name is a directory, the result is that directory. The root directory is never returned for a file, because it
// would allow everything.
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
			if len(rest) == 0 || !isDir(next) { // the file itself, or the first component that does not exist yet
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

// libraryDirs returns the directories of the shared libraries that this process has loaded. A system upgrade
// installs new versions there, which the next worker needs.
func libraryDirs() (out []string) {
	maps, _ := os.ReadFile("/proc/self/maps")
	for line := range strings.Lines(string(maps)) {
		if i := strings.IndexByte(line, '/'); i >= 0 && strings.Contains(filepath.Base(line[i:]), ".so") {
			out = append(out, filepath.Dir(line[i:]))
		}
	}
	return existingPaths(outermostPaths(out))
}
