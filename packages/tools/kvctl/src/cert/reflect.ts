/**
 * Loads the polyfill that must be in place before @peculiar/x509 is loaded. A separate module preserves that order in a
 * bundle.
 */
import 'reflect-metadata';
