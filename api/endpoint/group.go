package endpoint

import (
	"maps"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/wire"
)

// ScopeMeta is the key of the required Scope in an operation's metadata.
const ScopeMeta = "scope"

// Group holds the properties that some endpoints share, such as who may call them. Each method that returns a Group
// leaves its receiver unchanged.
type Group struct {
	api      huma.API
	template huma.Operation
}

// NewGroup returns a group whose endpoints require ScopeAdmin and are closed to customers. tag is their section of the
// OpenAPI document.
func NewGroup(a huma.API, tag string) Group {
	return Group{a, huma.Operation{Path: wire.Prefix}}.WithTag(tag).WithScope(ScopeAdmin)
}

// set sets a value of the metadata.
func (g Group) set(key string, value any) Group {
	metadata := map[string]any{}
	maps.Copy(metadata, g.template.Metadata)
	metadata[key] = value
	g.template.Metadata = metadata
	return g
}

// WithTag moves an endpoint to another section of the OpenAPI document.
func (g Group) WithTag(tag string) Group {
	g.template.Tags = []string{tag}
	return g
}

// Under puts a prefix before the paths of the endpoints.
func (g Group) Under(prefix string) Group {
	g.template.Path += prefix
	return g
}

// WithScope sets the scope that an endpoint requires.
func (g Group) WithScope(scope Scope) Group {
	g.template.Security = []map[string][]string{{"bearer": {string(scope)}}}
	return g.set(ScopeMeta, scope)
}

// WithReadScope makes an endpoint require only ScopeRead.
func (g Group) WithReadScope() Group { return g.WithScope(ScopeRead) }

// WithNote adds a sentence to the description of an endpoint.
func (g Group) WithNote(note string) Group {
	g.template.Description = strings.TrimSpace(g.template.Description + " " + note)
	return g
}

// WithFile makes an endpoint require a request body that is a file of one of the given media types.
func (g Group) WithFile(mediaTypes ...string) Group {
	content := map[string]*huma.MediaType{}
	for _, name := range mediaTypes {
		content[name] = &huma.MediaType{}
	}
	g.template.RequestBody = &huma.RequestBody{Required: true, Content: content}
	return g
}

// WithMaxBody sets the limit in bytes of a JSON request body.
func (g Group) WithMaxBody(bytes int64) Group {
	g.template.MaxBodyBytes = bytes
	return g
}

// WithStatus sets the HTTP status of a successful response.
func (g Group) WithStatus(status int) Group {
	g.template.DefaultStatus = status
	return g
}

// operation returns the description of one endpoint.
func (g Group) operation(method, path, id, summary string) huma.Operation {
	op := g.Under(path).template
	op.Method, op.OperationID, op.Summary = method, id, summary
	return op
}
