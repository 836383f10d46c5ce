// Package delivery is a service package.
package delivery
