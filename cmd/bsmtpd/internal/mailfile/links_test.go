package mailfile

import (
	"os"
	"strings"
	"testing"
)

// A user must not be able to make root read or write another user's files by replacing a directory with a link.
func TestUsersLinkIsFollowedOnlyToTheirOwnFiles(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	const anna, bob = 5001, 5002
	for owner, allowed := range map[int]bool{bob: false, anna: true, 0: true} {
		dir := writeTree(t, "anna/Maildir/cur/1", "secret", "anna/mail/inbox", from+"\nsecret\n", "bob/file", "")
		must(t, os.Mkdir(dir+"/anna/empty", 0o700))
		for _, name := range []string{"", "Maildir", "mail", "mail/inbox", "empty"} {
			must(t, os.Chown(dir+"/anna/"+name, anna, anna))
		}
		for link, target := range map[string]string{"Maildir": "../anna/Maildir", "parent": dir + "/anna", "inbox": "../anna/mail/inbox", "export": "../anna/empty"} {
			must(t, os.Symlink(target, dir+"/bob/"+link), os.Lchown(dir+"/bob/"+link, owner, owner))
		}
		check := func(what string, opened interface{ Close() error }, err error) {
			if err == nil {
				opened.Close()
			}
			if allowed != (err == nil) || err != nil && !strings.Contains(err.Error(), "symbolic link") {
				t.Errorf("%s through a link of user %d: %v", what, owner, err)
			}
		}
		for _, name := range []string{"Maildir", "parent/Maildir"} {
			s, err := OpenMaildir(dir+"/bob/"+name, Options{})
			check(name, s, err)
		}
		for _, name := range []string{"inbox", "parent/mail", "parent/mail/inbox"} {
			s, err := OpenMbox([]string{dir + "/bob/" + name}, Options{})
			check(name, s, err)
		}
		for _, name := range []string{"export", "export/new/deep"} {
			w, err := Create(dir+"/bob/"+name, true)
			check(name, w, err)
		}
	}
}

func TestInboxFileIsNotReadAfterItBecameALink(t *testing.T) {
	dir := writeTree(t, "anna", from+"\nsecret\n", "bob", "")
	s, err := OpenMbox([]string{dir + "/bob"}, Options{})
	must(t, err, os.Remove(dir+"/bob"), os.Symlink("anna", dir+"/bob"))
	defer s.Close()
	if l, err := s.Scan(t.Context(), func() {}); err == nil {
		t.Errorf("read %d messages through the link", len(l.Folders[0].Messages))
	}
}
