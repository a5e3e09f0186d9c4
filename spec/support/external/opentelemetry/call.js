// Usage: node call.js PORT. Starts a service, and asks the route /call/:port at PORT to call it.
// Only the OpenTelemetry SDK writes and reads the trace context. Prints the spans of the client and
// the service, and the response's headers, as JSON.
const { SpanKind, context, propagation, trace } = require("@opentelemetry/api");
const { AsyncLocalStorageContextManager } = require("@opentelemetry/context-async-hooks");
const { W3CTraceContextPropagator } = require("@opentelemetry/core");
const { HttpInstrumentation } = require("@opentelemetry/instrumentation-http");
const sdk = require("@opentelemetry/sdk-trace");

const exporter = new sdk.InMemorySpanExporter();
const spanProcessors = [new sdk.SimpleSpanProcessor({ exporter })];
trace.setGlobalTracerProvider(new sdk.TracerProvider({ spanProcessors }));
context.setGlobalContextManager(new AsyncLocalStorageContextManager());
propagation.setGlobalPropagator(new W3CTraceContextPropagator());
new HttpInstrumentation().enable();
const http = require("http"); // The instrumentation patches the module while it loads.

function finished(kind) {
  const span = exporter.getFinishedSpans().find((each) => each.kind === kind);
  const { traceId, spanId } = span.spanContext();
  return { trace: traceId, span: spanId, parent: span.parentSpanContext?.spanId };
}

const service = http.createServer((_, response) => response.end());
service.listen(0, "127.0.0.1", () => {
  http.get(`http://127.0.0.1:${process.argv[2]}/call/${service.address().port}`, (response) => {
    response.resume();
    service.close();
    service.closeAllConnections();
    process.once("beforeExit", () => {
      const spans = { client: finished(SpanKind.CLIENT), service: finished(SpanKind.SERVER) };
      console.log(JSON.stringify({ ...spans, headers: response.headers }));
    });
  });
});
