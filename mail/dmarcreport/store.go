package dmarcreport

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// maxFileBytes limits the file of a period. It exceeds what the limits of a period allow.
const maxFileBytes = 256 << 20

const fileSuffix = ".json"

func (p *period) fileName() string { return p.ID + fileSuffix }

// listFiles returns the names of the periods' files, including temporary ones. It leaves out the copy that a key
// rotation may be writing.
func (r *Reporter) listFiles() []string {
	names, _ := r.deps.FS.List(r.deps.Dir) // the directory may not exist yet
	return slices.DeleteFunc(names, func(name string) bool { return !strings.Contains(name, fileSuffix) })
}

// snapshot returns a copy of p that can be encoded while counting continues.
func (p *period) snapshot() *period {
	c := &period{ID: p.ID, Begin: p.Begin, End: p.End, Closed: p.Closed, Reports: make(map[mail.Domain]*report, len(p.Reports))}
	for domain, rep := range p.Reports {
		copied := *rep
		copied.Rows, copied.Destinations = maps.Clone(rep.Rows), slices.Clone(rep.Destinations)
		c.Reports[domain] = &copied
	}
	return c
}

// save writes each changed period to its file, and removes the files of dropped periods.
func (r *Reporter) save() {
	r.mu.Lock()
	periods := slices.Clone(r.periods)
	r.mu.Unlock()
	fs := r.deps.FS
	for _, name := range r.listFiles() {
		if !slices.ContainsFunc(periods, func(p *period) bool { return p.fileName() == name }) {
			fs.Remove(fs.PathJoin(r.deps.Dir, name)) // the next save retries
		}
	}
	for _, p := range periods {
		if err := r.savePeriod(p); err != nil {
			r.deps.Log.Warn("cannot save DMARC report data; will retry", "error", err)
			r.mu.Lock()
			p.dirty = true
			r.mu.Unlock()
		}
	}
}

func (r *Reporter) savePeriod(p *period) error {
	var changed *period
	r.mu.Lock()
	if p.dirty {
		changed, p.dirty = p.snapshot(), false
	}
	r.mu.Unlock()
	if changed == nil {
		return nil
	}
	data, err := json.Marshal(changed)
	if err != nil {
		return err
	}
	fs := r.deps.FS
	if err := fs.MkdirAll(r.deps.Dir, 0o700); err != nil {
		return err
	}
	return host.WriteFile(fs, fs.PathJoin(r.deps.Dir, p.fileName()), data)
}

// load restores the saved periods. It skips a damaged file, which the next save removes.
func (r *Reporter) load() {
	fs := r.deps.FS
	for _, name := range r.listFiles() {
		path := fs.PathJoin(r.deps.Dir, name)
		data, err := host.ReadFile(fs, path, maxFileBytes)
		var p *period
		if err == nil {
			p, err = decodePeriod(data)
		}
		if err != nil {
			r.deps.Log.Warn("cannot load DMARC report data; its reports will not be sent", "file", path, "error", err)
		} else if p.fileName() == name { // not a temporary file left by a crash
			r.periods = append(r.periods, p)
		}
	}
	slices.SortFunc(r.periods, func(a, b *period) int { return a.Begin.Compare(b.Begin) })
}

// decodePeriod decodes the file of a period and restores its usage of the limits.
func decodePeriod(data []byte) (*period, error) {
	p := &period{orgs: map[mail.Domain]orgUsage{}}
	if err := json.Unmarshal(data, p); err != nil {
		return nil, err
	}
	if p.Reports == nil {
		return nil, errors.New("the list of reports is missing")
	}
	for domain, rep := range p.Reports {
		if rep == nil || rep.Rows == nil && (!p.Closed || rep.isPending()) {
			return nil, errors.New("a report has no counts")
		}
		size := 0
		for key := range rep.Rows {
			size += len(key) + rowOverhead
		}
		p.charge(orgDomain(domain), 1, size)
	}
	return p, nil
}
