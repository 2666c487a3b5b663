// Package markertest has the black-box tests of rcconsumer for isolation: aborted transactions, markers, holds and faulty logs.
package markertest
