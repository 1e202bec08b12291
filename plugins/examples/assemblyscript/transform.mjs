// A plugin for the AssemblyScript compiler, which `./build` uses to compile a policy. It does three
// things:
//
// - It refuses calls of the clock and of random numbers, which a policy does not have.
// - It makes each of the author's statements store its place (`FILE:LINE`) in a global variable.
//   Wasm code cannot inspect its stack, so this is how a failure inside a library can name the
//   author's line. A function restores its caller's place when it returns.
// - It renames the export `evaluateWithFacts` to `evaluate-with-facts`, which is no valid
//   identifier.

// The compiler is imported by its path, because `./build` installs it below target/, where Node.js
// does not look for packages.
const COMPILER = "./target/node_modules/assemblyscript/dist/assemblyscript.js";
const { CommonFlags, Node, NodeKind, SourceKind, Token } = await import(COMPILER);

/**
 * A node of the compiler's syntax tree.
 * @typedef {any} Syntax
 */

const NO_CLOCK = "a policy has no clock; use request.time or request.receivedMs";
const NO_RANDOMNESS = "a policy has no randomness; derive a value from request.receivedMs";

const REFUSED = new Map([
  ["Date.now", NO_CLOCK],
  ["performance.now", NO_CLOCK],
  ["process.time", NO_CLOCK],
  ["process.hrtime", NO_CLOCK],
  ["Math.random", NO_RANDOMNESS],
  ["Mathf.random", NO_RANDOMNESS],
  ["crypto.getRandomValues", NO_RANDOMNESS],
]);

// The Wasm imports behind those functions. They reveal a call from a library, which the search of
// the author's files does not find.
const REFUSED_IMPORTS = new Map([
  ["~lib/bindings/dom/Date.now", NO_CLOCK],
  ["~lib/bindings/dom/performance.now", NO_CLOCK],
  ["~lib/builtins/seed", NO_RANDOMNESS],
  ["~lib/bindings/dom/crypto.getRandomValuesN", NO_RANDOMNESS],
]);

// The global variable with the current place. leasehold.ts reads it when a library fails.
const PLACE = "__place";
// The local variables that are added to a function: its caller's place, and its return value.
const CALLERS_PLACE = "__callersPlace";
const RESULT = "__result";

/** @type {(message: string) => never} */
function fail(message) {
  // Exit instead of throwing, because a thrown error would be shown as a crash of the compiler.
  console.error(message);
  process.exit(1);
}

/** @type {(node: Syntax) => string} */
function placeOf({ range }) {
  return `${range.source.normalizedPath}:${range.source.lineAt(range.start)}`;
}

/** @type {(node: Syntax) => Syntax[]} */
function childrenOf(node) {
  return Object.values(node)
    .flat()
    .filter((child) => child instanceof Node);
}

/** @type {(node: Syntax) => void} */
function refuseHostCalls(node) {
  const name = node.kind === NodeKind.PropertyAccess ? node.range.toString() : "";
  if (REFUSED.has(name)) {
    fail(`${placeOf(node)}: ${name}(): ${REFUSED.get(name)}`);
  }
  childrenOf(node).forEach(refuseHostCalls);
}

/** @type {(name: string, near: Syntax) => Syntax} */
function variable(name, near) {
  return Node.createIdentifierExpression(name, near.range);
}

/** @type {(name: string, type: Syntax, value: Syntax) => Syntax} */
function declare(name, type, value) {
  const { range } = value;
  const declaration = Node.createVariableDeclaration(
    variable(name, value),
    null,
    CommonFlags.Let,
    type,
    value,
    range,
  );
  return Node.createVariableStatement(null, [declaration], range);
}

/** @type {(value: Syntax) => Syntax} */
function setPlace(value) {
  const target = variable(PLACE, value);
  const assignment = Node.createBinaryExpression(Token.Equals, target, value, value.range);
  return Node.createExpressionStatement(assignment);
}

/** @type {(statement: Syntax) => Syntax} */
function notePlace(statement) {
  return setPlace(Node.createStringLiteralExpression(placeOf(statement), statement.range));
}

/**
 * Rewrites a `return` so that it restores the caller's place, whose statement continues afterwards.
 * The return value is computed first, so that a failure in it still names this line.
 * @type {(statement: Syntax, type: Syntax) => Syntax}
 */
function returning(statement, type) {
  const { range, value } = statement;
  const steps = [setPlace(variable(CALLERS_PLACE, statement)), statement];
  if (value !== null && isVoid(type)) {
    steps.unshift(Node.createExpressionStatement(value));
    statement.value = null;
  } else if (value !== null) {
    steps.unshift(declare(RESULT, type, value));
    statement.value = variable(RESULT, statement);
  }
  return Node.createBlockStatement([notePlace(statement), ...steps], range);
}

/** @type {(type: Syntax) => boolean} */
function isVoid(type) {
  return type.range.toString() === "void";
}

/**
 * Rewrites the statements below `node`, in a function that returns `type`.
 * @type {(node: Syntax, type: Syntax) => Syntax}
 */
function trackStatement(node, type) {
  if (node.kind === NodeKind.Return) {
    return returning(node, type);
  }
  if (node.statements) {
    node.statements = node.statements.flatMap((/** @type {Syntax} */ statement) => [
      notePlace(statement),
      trackStatement(statement, type),
    ]);
  }
  // The branches of `if`, and the body of a loop.
  for (const field of ["ifTrue", "ifFalse", "body"].filter((name) => node[name])) {
    const steps = [notePlace(node[field]), trackStatement(node[field], type)];
    // The condition of a loop runs again after its body.
    const again = field === "body" ? [notePlace(node)] : [];
    node[field] = Node.createBlockStatement([...steps, ...again], node[field].range);
  }
  for (const branch of node.cases ?? []) {
    trackStatement(branch, type);
  }
  return node;
}

/**
 * Tracks each function with a block and a written return type. A failure in any other, such as a
 * constructor, gets the line of its caller.
 * @type {(node: Syntax) => void}
 */
function trackFunctions(node) {
  childrenOf(node).forEach(trackFunctions);
  const isFunction = [NodeKind.FunctionDeclaration, NodeKind.MethodDeclaration].includes(node.kind);
  const hasBlock = isFunction && node.body?.kind === NodeKind.Block;
  const type = hasBlock ? node.signature.returnType : undefined;
  const isTypeWritten = hasBlock && type.range.start < type.range.end;
  if (!isTypeWritten) {
    return;
  }
  const { statements } = trackStatement(node.body, type);
  statements.unshift(declare(CALLERS_PLACE, null, variable(PLACE, node)));
  if (isVoid(type)) {
    statements.push(setPlace(variable(CALLERS_PLACE, node)));
  }
}

/** @type {(source: Syntax) => void} */
function trackTopLevel(source) {
  source.statements = source.statements.flatMap((/** @type {Syntax} */ statement) => {
    const runs = [NodeKind.Variable, NodeKind.Expression].includes(statement.kind);
    return runs ? [notePlace(statement), statement] : [statement];
  });
}

/** @type {(source: Syntax) => boolean} */
function isAuthors({ sourceKind, normalizedPath }) {
  return sourceKind === SourceKind.User && normalizedPath !== "leasehold.ts";
}

export default class Transform {
  /** @param {Syntax} parser */
  afterParse(parser) {
    for (const source of parser.sources.filter(isAuthors)) {
      refuseHostCalls(source);
      trackFunctions(source);
      trackTopLevel(source);
    }
  }

  /** @param {any} module A module of Binaryen. */
  afterCompile(module) {
    for (const [name, why] of REFUSED_IMPORTS) {
      if (module.getFunction(name)) {
        fail(`a library calls ${name}: ${why}`);
      }
    }
    module.removeExport("evaluateWithFacts");
    module.addFunctionExport("target/entry/evaluateWithFacts", "evaluate-with-facts");
  }
}
