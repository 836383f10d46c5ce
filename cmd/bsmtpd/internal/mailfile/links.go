package mailfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// The path of a mailbox usually leads through the user's home directory. The user could replace a part of it with a
// symbolic link, and so have root import another user's mail or export into a system directory. A link in the path is
// therefore followed only if it belongs to root, to the current user or to the owner of its final target.

// maxLinks limits the symbolic links in one path, as Linux does.
const maxLinks = 40

// resolvedPath is a path whose symbolic links have been followed.
type resolvedPath struct {
	existing string     // absolute and without links
	missing  string     // the rest of the path, relative to existing; empty if all of it exists
	links    []userLink // the links that were followed, except those of root and the current user
}

type userLink struct {
	path  string
	owner uint32
}

func ownerOf(info fs.FileInfo) uint32 { return info.Sys().(*syscall.Stat_t).Uid }

// resolve follows the symbolic links in path. If a part of it does not exist, it returns the result together with
// an error that matches fs.ErrNotExist.
func resolve(path string) (resolvedPath, error) {
	p := resolvedPath{existing: "/"}
	rest, err := filepath.Abs(path)
	if err != nil {
		return p, err
	}
	for followed := 0; rest != ""; {
		name, after, _ := strings.Cut(rest, "/")
		next := filepath.Join(p.existing, name)
		info, err := os.Lstat(next)
		if err != nil {
			p.missing = filepath.Clean(rest)
			return p, err
		}
		if info.Mode()&fs.ModeSymlink == 0 {
			p.existing, rest = next, after
			continue
		}
		if followed++; followed > maxLinks {
			return p, syscall.ELOOP
		}
		if owner := ownerOf(info); owner != 0 && owner != uint32(os.Geteuid()) {
			p.links = append(p.links, userLink{next, owner})
		}
		target, err := os.Readlink(next)
		if err != nil {
			return p, err
		}
		if rest = target + "/" + after; filepath.IsAbs(target) {
			p.existing = "/"
		}
	}
	return p, nil
}

// open opens p.existing if it is a directory, and otherwise the directory that contains it. It returns the name of
// p.existing in that directory, which is "." for the directory itself.
func (p *resolvedPath) open() (root *os.Root, name string, err error) {
	info, err := os.Lstat(p.existing)
	if err != nil {
		return nil, "", err
	}
	dir, name := p.existing, "."
	if !info.IsDir() {
		dir, name = filepath.Dir(dir), filepath.Base(dir)
	}
	if root, err = openDir(dir); err != nil {
		return nil, "", err
	}
	info, err = root.Lstat(name)
	for _, link := range p.links {
		if err == nil && link.owner != ownerOf(info) {
			err = fmt.Errorf("the symbolic link %q belongs to user ID %d, but leads to %q, which does not; if that is intended, specify the target",
				link.path, link.owner, p.existing)
		}
	}
	if err != nil {
		root.Close()
		return nil, "", err
	}
	return root, name, nil
}

// openDir opens a directory whose absolute path has no symbolic links. It descends one level at a time, so that a
// link that is created meanwhile cannot lead out of the directory that contains it.
func openDir(dir string) (*os.Root, error) {
	if dir == "/" {
		return os.OpenRoot(dir)
	}
	parent, err := openDir(filepath.Dir(dir))
	if errors.Is(err, fs.ErrPermission) && os.Geteuid() != 0 { // the parent may be searchable without being readable
		return os.OpenRoot(dir)
	}
	if err != nil {
		return nil, err
	}
	defer parent.Close()
	return parent.OpenRoot(filepath.Base(dir))
}

// openExisting is like resolvedPath.open for a path that must exist.
func openExisting(path string) (root *os.Root, name string, err error) {
	p, err := resolve(path)
	if err != nil {
		return nil, "", err
	}
	return p.open()
}

// createDir opens a directory, and creates it and its parents if necessary.
func createDir(dir string) (*os.Root, error) {
	p, err := resolve(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	parent, name, err := p.open()
	if err != nil {
		return nil, err
	}
	defer parent.Close()
	name = filepath.Join(name, p.missing)
	if err := parent.MkdirAll(name, 0o700); err != nil {
		return nil, err
	}
	return parent.OpenRoot(name)
}

// openUnlinked is like openRegular, but returns errMboxBusy if name has been replaced, possibly by a symbolic link.
// An inbox file shares its directory with those of other users.
func openUnlinked(root *os.Root, name string) (*os.File, fs.FileInfo, error) {
	file, info, err := openRegular(root, name)
	if err != nil {
		return nil, nil, err
	}
	if direct, err := root.Lstat(name); err != nil || !os.SameFile(info, direct) {
		file.Close()
		return nil, nil, errMboxBusy
	}
	return file, info, nil
}
